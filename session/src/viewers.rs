//! Decides who may see the page, by the rules that admit a client.

use crate::clients::Clients;
use crate::protected_mode::is_protected;
use ringfort_wire::ClusterMap;

/// Whether somebody may see the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Admission {
    /// Yes, because `default` needs no password.
    Open,
    /// Yes, as a user who may run RINGFORT NODE.
    Authenticated,
    /// No: the credentials are missing or wrong.
    Unauthenticated,
    /// No: protected mode serves only loopback.
    Protected,
    /// Not yet: the process's map may have an outdated password.
    Suspended,
}

/// Judges a viewer by its user name and password, and by whether it is on this machine.
pub fn admit(
    clients: &Clients,
    map: &ClusterMap,
    credentials: Option<(&[u8], &[u8])>,
    is_loopback: bool,
) -> Admission {
    if clients.are_admissions_suspended() {
        Admission::Suspended
    } else if map.is_open() {
        if is_loopback || !is_protected(Some(map)) { Admission::Open } else { Admission::Protected }
    } else if credentials.is_some_and(|(user, password)| {
        str::from_utf8(user).is_ok_and(|user| map.permits(user, password, &["RINGFORT", "NODE"]))
    }) {
        Admission::Authenticated
    } else {
        Admission::Unauthenticated
    }
}
