//! Decides who may see the page, by the rules that admit a client.

mod viewer;

use crate::clients::Clients;
use ringfort_wire::ClusterMap;
use viewer::Viewer;

/// Items for Ringfort's own crates. They are not offered to other programs.
#[doc(hidden)]
pub mod internal {
    pub use super::viewer::{Refusal, Viewer};
}

/// Whether somebody may see the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Admission {
    /// Yes, as a user who may run RINGFORT NODE and needs no password.
    Open,
    /// Yes, as a user who may run RINGFORT NODE.
    Authenticated,
    /// No: the credentials are missing or wrong, or their user may not run RINGFORT NODE.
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
    match Viewer::admit(clients, map, credentials, is_loopback) {
        Ok(viewer) if viewer.has_password() => Admission::Authenticated,
        Ok(_) => Admission::Open,
        Err(refusal) => refusal.admission(),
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
        assert_eq!(admit(&clients, &map, Some((b"default", b"any")), false), Admission::Protected);
    }
}
