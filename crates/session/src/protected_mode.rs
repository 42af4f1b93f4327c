//! Protected mode, which refuses clients on other machines while there is no password, and the warning for when it is
//! off.

use ringfort_wire::ClusterMap;
use ringfort_wire::settings::PROTECTED_MODE;
use std::sync::OnceLock;

static DECLARED: OnceLock<Exposure> = OnceLock::new();

/// What the config file says about clients on other machines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exposure {
    /// The cluster's non-loopback client addresses that require no client certificate.
    pub addresses: Vec<String>,
    /// Whether protected mode is on, unless CONFIG SET has overridden it.
    pub is_protected: bool,
}

impl Exposure {
    /// Installs this configuration for the whole process. Only the first call has an effect.
    pub fn declare(self) {
        DECLARED.get_or_init(|| self);
    }

    fn is_protected_under(&self, map: Option<&ClusterMap>) -> bool {
        map.and_then(|map| map.settings.get(PROTECTED_MODE)).map_or(self.is_protected, |value| value == "yes")
    }

    fn open_under(&self, map: &ClusterMap) -> &[String] {
        let is_open = map.is_open() && !self.is_protected_under(Some(map));
        if is_open { &self.addresses } else { &[] }
    }
}

/// The warning about addresses that serve anybody; `None` if there are none.
pub fn warning(open: &[String]) -> Option<String> {
    let addresses = match open {
        [] => return None,
        [only] => only.clone(),
        [first, others @ ..] => format!("{first} (and {} more)", others.len()),
    };
    Some(format!(
        "without a password, anybody who reaches {addresses} can read and delete all data: send `ACL SETUSER \
         default '>PASSWORD'` there, or set protected_mode = true in [cluster]"
    ))
}

/// Whether protected mode is on in this process.
pub(crate) fn is_protected(map: Option<&ClusterMap>) -> bool {
    declared().is_protected_under(map)
}

/// Returns the addresses that serve any client without a password.
pub(crate) fn open_addresses(map: &ClusterMap) -> &'static [String] {
    declared().open_under(map)
}

fn declared() -> &'static Exposure {
    static NONE: Exposure = Exposure { addresses: Vec::new(), is_protected: false };
    DECLARED.get().unwrap_or(&NONE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_wire::settings::REQUIREPASS;

    #[test]
    fn a_password_or_protected_mode_closes_an_address_and_the_setting_overrides_the_file() {
        for (is_protected, setting, is_open) in [
            (false, None, true),
            (true, None, false),
            (false, Some((REQUIREPASS, "secret")), false),
            (false, Some((PROTECTED_MODE, "yes")), false),
            (true, Some((PROTECTED_MODE, "no")), true),
        ] {
            let mut map = crate::testing::map(3, 16);
            map.settings.extend(setting.map(|(name, value)| (name.to_owned(), value.to_owned())));
            let exposure = Exposure { addresses: vec!["0.0.0.0:6379".to_owned()], is_protected };
            assert_eq!(warning(exposure.open_under(&map)).is_some(), is_open, "{is_protected} {setting:?}");
        }
    }
}
