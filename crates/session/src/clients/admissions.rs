//! Knows as which user each connection is admitted, and revokes the connections that an outdated cluster map has admitted.
//!
//! As in Redis, a connection stays authenticated when its user's password changes. But a process that was down, paused or cut
//! off learns of a change late. So a login without an [access lease](crate::access_lease) is provisional: until the lease is
//! back, each new map must accept it too.
//!
//! # Invariants
//! - Admissions and the check of all connections happen under one lock and by the process's newest map. So a worker whose own
//!   map is a moment behind cannot admit a connection that the check has passed already.
//! - A connection [is current](Admission::is_current) only while its session has its user's newest rights.

use super::{Clients, Record};
use crate::protected_mode;
use core::sync::atomic::AtomicBool;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use parking_lot::{Mutex, MutexGuard};
use ringfort_ordered::OrderedMap;
use ringfort_wire::ClusterMap;
use ringfort_wire::acl::{DEFAULT_USER, OPEN_LINE, PasswordHash, Rights, User, restrictions_without};
use std::sync::{Arc, OnceLock};

/// The process-wide state of admissions.
#[derive(Debug, Default)]
pub(super) struct Admissions {
    access: Mutex<Access>,
    /// See [`Clients::suspend_admissions`].
    is_suspended: AtomicBool,
}

/// Who is admitted by the process's newest map. Before the first map there is no user.
#[derive(Debug, Default)]
struct Access {
    epoch: u64,
    users_version: u64,
    accounts: OrderedMap<String, Arc<Account>>,
    /// Whether protected mode keeps other machines out: it is on, and no password is needed.
    is_local_only: bool,
    /// The commands that no user may send.
    disabled: Arc<[String]>,
    /// Whether some login may be [`Basis::Provisional`].
    has_provisional: bool,
}

/// One version of a user. Its rules are compiled when a connection first needs them, because most processes serve few of
/// the users.
#[derive(Debug)]
pub(crate) struct Account {
    pub(crate) name: String,
    line: String,
    created_epoch: u64,
    disabled: Arc<[String]>,
    compiled: OnceLock<(User, Option<Arc<Rights>>)>,
}

/// The admission state of one connection.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// `None` if the connection is not admitted. The first two flags change only under this lock.
    login: Mutex<Option<Login>>,
    is_authenticated: AtomicBool,
    is_current: AtomicBool,
    /// Whether it was revoked, and its session has not reacted yet.
    is_revoked: AtomicBool,
    /// Whether its user was changed, and its session has not reacted yet.
    is_changed: AtomicBool,
    /// Whether it must be closed, because its user is deleted, or because it was revoked and would go on as `default`.
    is_expelled: AtomicBool,
}

#[derive(Debug)]
struct Login {
    account: Arc<Account>,
    /// `None` if the connection was admitted without AUTH.
    password: Option<PasswordHash>,
    basis: Basis,
}

/// What shows whether a login has preceded a change of its password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Basis {
    /// It has, because the port had a lease, or needs none.
    Confirmed,
    /// Nothing does, because the port had none at this time of the workers' clock.
    Provisional(u64),
}

/// What a connection asks to be admitted by.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Claim<'a> {
    /// A user's name and a password.
    Password(&'a [u8], &'a [u8]),
    /// Nothing, as a new connection. It stays authenticated as `default` if a password is set later.
    Open,
    /// Nothing. The connection has not authenticated, and runs commands only while there is no password.
    WhileOpen,
}

impl Clients {
    /// Suspends admissions while the process's map may be outdated, or resumes them. While suspended, it admits nobody
    /// and answers LOADING.
    pub fn suspend_admissions(&self, is_suspended: bool) {
        self.admissions.is_suspended.store(is_suspended, Release);
    }

    /// Takes `commands` from the rights of every user. No connection may be open yet.
    pub(super) fn disable_commands(&self, commands: &Arc<[String]>) {
        let mut access = self.admissions.access.lock();
        access.disabled = Arc::clone(commands);
        for account in access.accounts.values_mut() {
            *account = Account::new(&account.name, &account.line, account.created_epoch, commands);
        }
    }

    pub(crate) fn are_admissions_suspended(&self) -> bool {
        self.admissions.is_suspended.load(Acquire)
    }

    /// Admits a connection if its claim holds by `map`, or by the process's map if that is newer. Returns whether it does.
    pub(crate) fn admit(&self, record: &Record, claim: Claim<'_>, map: &ClusterMap, now_us: u64) -> bool {
        // Hash before the lock is taken: a password may be long.
        let login = Login::parts(claim);
        let mut access = self.follow_access(map);
        access.admit(record, claim, login, self.basis(now_us))
    }

    /// The basis of a login at this time of the workers' clock. The caller holds the lock of the admissions.
    fn basis(&self, now_us: u64) -> Basis {
        if now_us < self.lease.until_us() { Basis::Confirmed } else { Basis::Provisional(now_us) }
    }

    /// Confirms the provisional logins from before the end of a new lease, whose map has accepted them.
    pub(super) fn confirm_logins(&self, until_us: u64) {
        let mut access = self.admissions.access.lock();
        if !core::mem::take(&mut access.has_provisional) {
            return;
        }
        for record in self.records() {
            if let Some(Login { basis, .. }) = &mut *record.admission.login.lock() {
                match *basis {
                    Basis::Provisional(at_us) if at_us < until_us => *basis = Basis::Confirmed,
                    Basis::Provisional(_) => access.has_provisional = true,
                    Basis::Confirmed => {}
                }
            }
        }
    }

    /// Whether [`Clients::admit`] would accept a user's password.
    pub(crate) fn is_password_right(&self, user: &[u8], password: &[u8], map: &ClusterMap) -> bool {
        let password = PasswordHash::of(password);
        self.follow_access(map).account(user).is_some_and(|account| account.user().accepts(Some(&password)))
    }

    /// Authenticates a new connection if no password is set. As in Redis, it then stays authenticated even if a
    /// password is set before its first command.
    pub(super) fn admit_if_open(&self, record: &Record, now_us: u64) {
        let mut access = self.admissions.access.lock();
        if !self.are_admissions_suspended() {
            access.admit(record, Claim::Open, Login::parts(Claim::Open), self.basis(now_us));
        }
    }

    /// Adopts the users and access settings of a newer map, and applies them to all connections. Returns the newest ones.
    fn follow_access(&self, map: &ClusterMap) -> MutexGuard<'_, Access> {
        let mut access = self.admissions.access.lock();
        if access.epoch >= map.epoch && !access.accounts.is_empty() {
            return access;
        }
        if access.follow(map) {
            self.check_connections(&access);
        }
        access
    }

    /// Like [`Clients::follow_access`], for a caller that admits nobody.
    pub(super) fn follow_users(&self, map: &ClusterMap) {
        drop(self.follow_access(map));
    }

    /// Gives each connection its user's new rights. Revokes the provisional logins that would not be admitted now.
    fn check_connections(&self, access: &Access) {
        let mut revoked = 0;
        for record in self.records() {
            let (admission, mut slot) = (&record.admission, record.admission.login.lock());
            let Some(login) = slot.as_mut() else { continue };
            let account = access.accounts.get(&login.account.name);
            match account.filter(|account| account.created_epoch == login.account.created_epoch) {
                None => admission.end(&mut slot, &admission.is_expelled),
                Some(account)
                    if login.basis != Basis::Confirmed
                        && !access.accepts(account, login.password, &record) =>
                {
                    let is_default = account.name == DEFAULT_USER;
                    admission.end(
                        &mut slot,
                        if is_default { &admission.is_revoked } else { &admission.is_expelled },
                    );
                    revoked += 1;
                }
                Some(account) if Arc::ptr_eq(account, &login.account) => continue,
                Some(account) => {
                    login.account = Arc::clone(account);
                    admission.is_current.store(false, Relaxed);
                    // A new password alone concerns no session, and `default` may have thousands.
                    if account.rights().is_none() {
                        continue;
                    }
                    admission.is_changed.store(true, Relaxed);
                }
            }
            drop(slot);
            self.signal(&record);
        }
        if revoked > 0 {
            tracing::warn!(
                connections = revoked,
                "this process learned late that a password or protected-mode has changed: connections that it admitted \
                 meanwhile must authenticate"
            );
        }
    }
}

impl Access {
    /// Adopts a newer map. Returns whether it admits or allows anything else.
    fn follow(&mut self, map: &ClusterMap) -> bool {
        let is_local_only = map.is_open() && protected_mode::is_protected(Some(map));
        let default_line = self.accounts.get(DEFAULT_USER).map(|account| &*account.line);
        let has_new_users = self.users_version != map.users_version()
            || default_line != map.user_line(DEFAULT_USER).as_deref();
        if has_new_users {
            let account = |name: &str| {
                let (line, created_epoch) = (map.user_line(name)?, map.user_created_epoch(name));
                let known = self
                    .accounts
                    .get(name)
                    .filter(|old| old.line == line && old.created_epoch == created_epoch);
                let account = known
                    .cloned()
                    .unwrap_or_else(|| Account::new(name, &line, created_epoch, &self.disabled));
                Some((account.name.clone(), account))
            };
            self.accounts = map.user_names().into_iter().filter_map(account).collect();
        }
        (self.epoch, self.users_version) = (map.epoch, map.users_version());
        core::mem::replace(&mut self.is_local_only, is_local_only) != is_local_only || has_new_users
    }

    fn account(&self, name: &[u8]) -> Option<&Arc<Account>> {
        self.accounts.get(str::from_utf8(name).ok()?)
    }

    fn accepts(&self, account: &Account, password: Option<PasswordHash>, record: &Record) -> bool {
        account.user().accepts(password.as_ref()) && (!self.is_local_only || record.address.is_loopback())
    }

    fn admit(
        &mut self,
        record: &Record,
        claim: Claim<'_>,
        (name, password): LoginParts<'_>,
        basis: Basis,
    ) -> bool {
        self.has_provisional |= matches!(basis, Basis::Provisional(_));
        let (admission, account) = (&record.admission, self.account(name));
        let Some(account) = account.filter(|account| self.accepts(account, password, record)) else {
            return false;
        };
        let mut login = admission.login.lock();
        // An authenticated connection that repeats AUTH as its user keeps its login: its first admission still holds.
        if !admission.is_authenticated()
            || login.as_ref().is_none_or(|login| login.account.name != account.name)
        {
            *login = Some(Login { account: Arc::clone(account), password, basis });
            admission.is_authenticated.store(!matches!(claim, Claim::WhileOpen), Relaxed);
            admission.is_current.store(false, Relaxed);
        }
        admission.is_revoked.store(false, Relaxed);
        true
    }
}

/// The name of a user, and the hash of the password that is offered for it.
type LoginParts<'a> = (&'a [u8], Option<PasswordHash>);

impl Login {
    fn parts(claim: Claim<'_>) -> LoginParts<'_> {
        match claim {
            Claim::Password(user, password) => (user, Some(PasswordHash::of(password))),
            Claim::Open | Claim::WhileOpen => (DEFAULT_USER.as_bytes(), None),
        }
    }
}

impl Account {
    fn new(name: &str, line: &str, created_epoch: u64, disabled: &Arc<[String]>) -> Arc<Self> {
        let (name, line, disabled) = (name.to_owned(), line.to_owned(), Arc::clone(disabled));
        Arc::new(Self { name, line, created_epoch, disabled, compiled: OnceLock::new() })
    }

    /// `None` if the user may do everything.
    pub(crate) fn rights(&self) -> Option<&Arc<Rights>> {
        self.compiled().1.as_ref()
    }

    fn user(&self) -> &User {
        &self.compiled().0
    }

    fn compiled(&self) -> &(User, Option<Arc<Rights>>) {
        self.compiled.get_or_init(|| {
            // A user whose line this version cannot read is off, and may do nothing.
            let user = User::from_line(&self.line).unwrap_or_default();
            let rights = restrictions_without(user.clone(), &self.name, &self.disabled).map(Arc::new);
            (user, rights)
        })
    }
}

impl Admission {
    /// Admits the connection with all rights, whatever the users are.
    pub(super) fn grant_all(&self) {
        let account = Account::new(DEFAULT_USER, OPEN_LINE, 0, &Arc::default());
        *self.login.lock() = Some(Login { account, password: None, basis: Basis::Confirmed });
        self.is_authenticated.store(true, Relaxed);
    }

    #[inline]
    pub(crate) fn is_authenticated(&self) -> bool {
        self.is_authenticated.load(Acquire)
    }

    /// Whether the connection is authenticated, and its user has not changed since [`Admission::confirm`].
    #[inline]
    pub(crate) fn is_current(&self) -> bool {
        self.is_current.load(Relaxed)
    }

    /// The connection's user; `None` if it is not admitted.
    pub(crate) fn account(&self) -> Option<Arc<Account>> {
        self.login.lock().as_ref().map(|login| Arc::clone(&login.account))
    }

    /// Like [`Admission::account`], for a session that judges all further commands by the result.
    pub(crate) fn confirm(&self) -> Option<Arc<Account>> {
        let login = self.login.lock();
        self.is_current.store(self.is_authenticated(), Relaxed);
        login.as_ref().map(|login| Arc::clone(&login.account))
    }

    /// The name under which the connection is listed.
    pub(crate) fn user_name(&self) -> String {
        self.account().map_or_else(|| DEFAULT_USER.to_owned(), |account| account.name.clone())
    }

    /// Whether the connection was revoked since the last call.
    pub(crate) fn take_revoked(&self) -> bool {
        self.is_revoked.swap(false, Relaxed)
    }

    /// Whether the connection's user may have lost rights since the last call.
    pub(crate) fn take_changed(&self) -> bool {
        self.is_changed.swap(false, Relaxed)
    }

    /// Whether the connection must execute nothing more.
    pub(crate) fn is_expelled(&self) -> bool {
        self.is_expelled.load(Relaxed)
    }

    /// Forgets the admission, as RESET does.
    pub(crate) fn clear(&self) {
        self.forget(&mut self.login.lock());
    }

    /// Ends the admission, and sets the flag that says why.
    fn end(&self, login: &mut Option<Login>, why: &AtomicBool) {
        why.store(true, Relaxed);
        self.forget(login);
    }

    fn forget(&self, login: &mut Option<Login>) {
        *login = None;
        // A session that sees this must also see the flag that `end` has set.
        self.is_authenticated.store(false, Release);
        self.is_current.store(false, Relaxed);
    }
}
