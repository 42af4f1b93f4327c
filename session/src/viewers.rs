//! Decides who may see the page, by the rules that admit a client.

use crate::clients::Clients;
use crate::protected_mode::open_addresses;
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
    /// No: the viewer is on another machine, from which nobody can read the keys without a password either.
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
        // Protected mode may be off because client certificates protect the data. The page has no such check.
        let is_public = !open_addresses(map).is_empty();
        if is_loopback || is_public { Admission::Open } else { Admission::Protected }
    } else if credentials.is_some_and(|(user, password)| {
        str::from_utf8(user).is_ok_and(|user| map.permits(user, password, &["RINGFORT", "NODE"]))
    }) {
        Admission::Authenticated
    } else {
        Admission::Unauthenticated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_machine_sees_no_page_of_a_cluster_whose_keys_it_cannot_read() {
        let (clients, map) = (Clients::new(1), crate::testing::map(3, 16));
        assert_eq!(admit(&clients, &map, None, true), Admission::Open);
        assert_eq!(admit(&clients, &map, None, false), Admission::Protected);
    }
}
