//! Locks with fencing tokens: LOCK.ACQUIRE, LOCK.RENEW, LOCK.RELEASE, LOCK.INFO and LOCK.FENCE.
//!
//! # Invariants
//! - Only [`Store::acquire_lock`] creates a lock, and each new lock has a token above all earlier ones of its partition.
//! - A lock never gets another name or database, and always has an expiry. Any other command can at most remove it.
//! - So once a token has stopped holding its lock, it never holds it again.

use ringfort_resp::lock::{AcquireArgs, IN_PLACE, UNDELIVERED, parse_lease, parse_token};
use ringfort_resp::{Command, ReplyWriter};

use super::Done;
use crate::{
    ApplyContext, Event, LockTokens, Name, Store,
    error::CommandError,
    keyspace::{KeyPlace, Reader, changes::Cause},
    record::{Content, Kind, Record, WrongType},
    types::lock::Lock,
};

const FENCED: &str = "FENCED The token does not hold the lock";

impl Store {
    /// Applies `LOCK.ACQUIRE name owner ttl-ms [WAIT ms]` without waiting: the token, or nil if another owner has the lock.
    ///
    /// [`Store::apply`] refuses this command, and so no transaction or script can contain it. Those may be undone or
    /// executed twice, and they do not hold the partition's last token as they hold a slot.
    ///
    /// # Panics
    /// If the undo log is open.
    pub fn acquire_lock(&mut self, ctx: &ApplyContext, args: &[&[u8]], reply: &mut ReplyWriter<'_>) {
        assert!(!self.is_undo_open(), "a token cannot be taken back");
        self.prepare(ctx, Command::LockAcquire, args);
        self.count_args(args);
        match self.check_writer(Command::LockAcquire, args).and_then(|()| self.grant(ctx.log_time_ms, args)) {
            Ok(Some(token)) => reply.integer(token.cast_signed()),
            Ok(None) => reply.null(),
            Err(error) => error.write(self.rules, reply),
        }
    }

    /// Checks the name and the token of a LOCK.FENCE at `now_ms`, without a reply and without any effect.
    ///
    /// # Errors
    /// The text of the command's error.
    pub fn check_fence(&self, name: Name<'_>, token: &[u8], now_ms: u64) -> Result<(), &'static str> {
        let token = parse_token(token)?;
        self.held_lock(name, now_ms).ok().flatten().filter(|lock| lock.token == token).map(drop).ok_or(FENCED)
    }

    /// Whether any owner would get the lock at `now_ms`.
    pub fn is_lock_free(&self, name: Name<'_>, now_ms: u64) -> bool {
        self.held_lock(name, now_ms) == Ok(None)
    }

    /// Whether `owner` has nothing to wait for although the lock is not free: the lock is its own, or the key has another
    /// type.
    pub fn is_lock_decided(&self, name: Name<'_>, owner: &[u8], now_ms: u64) -> bool {
        self.held_lock(name, now_ms).map_or(true, |lock| lock.is_some_and(|lock| lock.owner == owner))
    }

    /// The state from which tokens are issued.
    pub fn lock_tokens(&self) -> &LockTokens {
        &self.tokens
    }

    /// Gives a restored store the [state](Store::lock_tokens) that belongs to its snapshot.
    pub fn set_lock_tokens(&mut self, tokens: LockTokens) {
        self.tokens = tokens;
    }

    fn grant(&mut self, now_ms: u64, args: &[&[u8]]) -> Result<Option<u64>, CommandError> {
        let AcquireArgs { name: key, owner, expires_at_ms, .. } =
            AcquireArgs::parse(args, now_ms).map_err(CommandError::Lock)?;
        let place = self.place_for_write(key)?;
        let lock = match self.touch_lock(place, key, now_ms)? {
            Some(held) if held.owner != owner => return Ok(None),
            Some(Lock { token, grants, .. }) => Lock { token, grants: grants.saturating_add(1), owner },
            None => Lock { token: self.tokens.issue(now_ms), grants: 1, owner },
        };
        self.changes.cause = Cause::Both(Event::Set, Event::Expire);
        self.put_lock(place, key, &lock.encode(), Some(expires_at_ms));
        Ok(Some(lock.token))
    }

    fn put_lock(&mut self, place: KeyPlace, key: &[u8], value: &[u8], expires_at_ms: Option<u64>) {
        self.put(place, Content { kind: Kind::Lock, ..Content::new(place.name(key), value, expires_at_ms) });
    }

    /// The lock that is held under a name, for a write. An expired key is removed.
    fn touch_lock(
        &mut self,
        place: KeyPlace,
        key: &[u8],
        now_ms: u64,
    ) -> Result<Option<Lock<'_>>, WrongType> {
        let at = self.touch_at(place, key, now_ms);
        self.lock_of(place.name(key).database, at.map(|at| self.record(place, at)))
    }

    /// The lock that is held under a name at `now_ms`.
    fn held_lock(&self, name: Name<'_>, now_ms: u64) -> Result<Option<Lock<'_>>, WrongType> {
        self.lock_of(name.database, self.record_of(name).filter(|record| !record.is_expired(now_ms)))
    }

    /// The lock in an unexpired record; `None` if there is no record, or SWAPDB has ended the lock.
    fn lock_of<'a>(&self, database: u8, record: Option<Record<'a>>) -> Result<Option<Lock<'a>>, WrongType> {
        let lock = record.map(Record::lock).transpose()?;
        Ok(lock.filter(|lock| !self.tokens.is_revoked(database, lock.token)))
    }
}

/// `LOCK.RENEW name token ttl-ms`: 1 if the token holds the lock, whose lease then starts again, otherwise 0.
pub(super) fn renew(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, token, ttl] = args else { return Err(CommandError::Arity("lock.renew")) };
    let token = parse_token(token).map_err(CommandError::Lock)?;
    let expires_at_ms = parse_lease(ttl, now_ms).map_err(CommandError::Lock)?;
    let place = store.place(key)?;
    let is_held = store.touch_lock(place, key, now_ms)?.is_some_and(|lock| lock.token == token);
    if is_held {
        store.set_expiry(place, key, Some(expires_at_ms));
    }
    reply.integer(i64::from(is_held));
    Ok(())
}

/// `LOCK.RELEASE name token`: 1 if the token held the lock, otherwise 0.
///
/// With [`UNDELIVERED`], the lock stays if another LOCK.ACQUIRE has returned the same token. A client that has lost its
/// connection may have asked again on a new one, and then relies on the lock.
pub(super) fn release(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let ([key, token] | [key, token, UNDELIVERED]) = args else {
        return Err(CommandError::Arity("lock.release"));
    };
    let token = parse_token(token).map_err(CommandError::Lock)?;
    let place = store.place(key)?;
    let held = store.touch_lock(place, key, now_ms)?.filter(|lock| lock.token == token);
    reply.integer(i64::from(held.is_some()));
    match held {
        Some(lock) if args.len() > 2 && lock.grants > 1 => {
            let value = Lock { grants: lock.grants - 1, ..lock }.encode();
            let expires_at_ms = store.find(place, key).and_then(Record::expires_at_ms);
            store.put_lock(place, key, &value, expires_at_ms);
        }
        Some(_) => drop(store.remove(place, key)),
        None => {}
    }
    Ok(())
}

/// `LOCK.INFO name`: a map of the owner, the token and the milliseconds left, or nil if the lock is free.
pub(super) fn info(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key] = args else { return Err(CommandError::Arity("lock.info")) };
    let record = reader.get(key)?;
    match reader.store().lock_of(reader.database, record)? {
        Some(Lock { token, owner, .. }) => {
            let expires_at_ms = record.and_then(Record::expires_at_ms).unwrap_or(0);
            reply.map(3);
            reply.bulk(b"owner");
            reply.bulk(owner);
            reply.bulk(b"token");
            reply.integer(token.cast_signed());
            reply.bulk(b"pttl");
            reply.integer(expires_at_ms.saturating_sub(reader.now_ms()).cast_signed());
        }
        None if reader.expired.is_empty() => reply.null(),
        None => {}
    }
    Ok(())
}

/// `LOCK.FENCE name token`: OK if the token holds the lock, otherwise an error.
pub(super) fn fence(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let ([key, token] | [key, token, IN_PLACE]) = args else { return Err(CommandError::Arity("lock.fence")) };
    // An expired lock must be deleted before its holder is refused, or a leader with a slower clock could accept it again.
    reader.get(key)?;
    if reader.expired.is_empty() {
        let name = Name { key, database: reader.database };
        reader.store().check_fence(name, token, reader.now_ms()).map_err(CommandError::Lock)?;
        reply.ok();
    }
    Ok(())
}

/// Fails if a record is a lock, which the calling command would copy, move or give another expiry.
pub(super) fn refuse(record: Option<Record<'_>>) -> Result<Option<Record<'_>>, CommandError> {
    if record.is_some_and(Record::is_lock) { Err(CommandError::IsLock) } else { Ok(record) }
}

#[cfg(test)]
mod tests;
