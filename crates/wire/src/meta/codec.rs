//! Encodes a [`MetaChange`] as JSON.
//!
//! Four operations are encoded as a change of one setting, with a name that no real setting has and their own JSON as its
//! value. A version that does not know such an operation stores it as a setting. All replicas must agree, so this version
//! does the same below the operation's feature level, and whenever the value is malformed.

use super::change::MetaChange;
use crate::map::DurabilityStep;
use crate::{acl, following};
use ringfort_ordered::OrderedMap;
use ringfort_resp::Rules;
use serde::Serialize;
use serde::de::DeserializeOwned;

type Pairs = OrderedMap<String, String>;

impl MetaChange {
    /// The change as JSON: the body of its frame, and of its operation in the meta group's log.
    pub fn to_json(&self) -> Vec<u8> {
        let set = self.to_settings().map(Self::Set);
        serde_json::to_vec(set.as_ref().unwrap_or(self))
            .expect("a change has only string keys and plain values")
    }

    /// Parses the body of a frame, by the rules of the newest feature level.
    ///
    /// # Errors
    /// The bytes are not a change that this version knows.
    pub fn from_json(bytes: &[u8]) -> Result<Self, String> {
        let change: Self =
            serde_json::from_slice(bytes).map_err(|e| format!("change of the cluster map: {e}"))?;
        Ok(change.read_by(Rules::NEWEST))
    }

    /// What a change that serde has read means by `rules`.
    #[must_use]
    pub fn read_by(self, rules: Rules) -> Self {
        let Self::Set(pairs) = &self else { return self };
        let operation = if let Some(step) = DurabilityStep::decode(pairs) {
            rules.changes_durability().then_some(Self::Durability(step))
        } else if let Some(change) = following::Change::decode(pairs) {
            change.is_known_by(rules).then_some(Self::Import(change))
        } else if let Some(change) = acl::Change::decode(pairs) {
            rules.has_users().then_some(Self::Users(change))
        } else {
            None
        };
        operation.unwrap_or(self)
    }

    /// The settings as which the change is encoded; `None` if it has an encoding of its own.
    pub fn to_settings(&self) -> Option<Pairs> {
        match self {
            Self::Set(pairs) => Some(pairs.clone()),
            Self::Durability(step) => Some(step.encode()),
            Self::Import(change) => Some(change.encode()),
            Self::Users(change) => Some(change.encode()),
            Self::UserRequest(request) => Some(request.encode()),
            _ => None,
        }
    }
}

/// An operation that is encoded as a setting.
trait AsSetting: Serialize + DeserializeOwned {
    const NAME: &str;
    /// Whether the operation is also recognised among other settings, which then have no effect.
    const IGNORES_OTHERS: bool = false;

    fn encode(&self) -> Pairs {
        let json = serde_json::to_string(self).expect("an operation has only string keys and plain values");
        [(Self::NAME.to_owned(), json)].into()
    }

    fn decode(pairs: &Pairs) -> Option<Self> {
        let json = pairs.get(Self::NAME).filter(|_| Self::IGNORES_OTHERS || pairs.len() == 1)?;
        serde_json::from_str(json).ok()
    }
}

impl AsSetting for DurabilityStep {
    const NAME: &str = "ringfort durability";
}

impl AsSetting for following::Change {
    const NAME: &str = "ringfort import";
    const IGNORES_OTHERS: bool = true;
}

impl AsSetting for acl::Change {
    const NAME: &str = "ringfort users";
}

impl AsSetting for acl::Request {
    const NAME: &str = "ringfort acl";
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_resp::level;

    const DURABILITY: (&str, &str) = ("ringfort durability", r#"{"synced":{"node":"n1","epoch":2}}"#);
    const IMPORT: (&str, &str) = ("ringfort import", r#"{"forget":7}"#);
    const PROBE: (&str, &str) = ("ringfort import", r#"{"probe":[7,1]}"#);
    const USERS: (&str, &str) = ("ringfort users", r#"{"edits":{}}"#);
    const REQUEST: (&str, &str) = ("ringfort acl", r#"{"Delete":["a"]}"#);

    fn set(pairs: &[(&str, &str)]) -> MetaChange {
        MetaChange::Set(pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    #[test]
    fn an_operation_is_a_setting_below_its_level() {
        let synced = DurabilityStep::Synced { node: ringfort_ring::NodeId("n1".into()), epoch: 2 };
        for (pair, first_level, operation) in [
            (DURABILITY, 7, MetaChange::Durability(synced)),
            (IMPORT, 7, MetaChange::Import(following::Change::Forget(7))),
            (PROBE, 8, MetaChange::Import(following::Change::Probe(7, 1))),
            (USERS, 7, MetaChange::Users(acl::Change::default())),
            (REQUEST, u16::MAX, MetaChange::UserRequest(acl::Request::Delete(["a".to_owned()].into()))),
        ] {
            let setting = set(&[pair]);
            assert_eq!(operation.to_json(), setting.to_json());
            for level in level::FIRST..=level::NEWEST {
                let expected = if level >= first_level { &operation } else { &setting };
                assert_eq!(setting.clone().read_by(Rules::at(level)), *expected, "level {level}");
                let malformed = set(&[(pair.0, "{}")]);
                assert_eq!(malformed.clone().read_by(Rules::at(level)), malformed);
            }
        }
    }

    #[test]
    fn only_an_import_is_recognised_among_other_settings() {
        let import = MetaChange::Import(following::Change::Forget(7));
        assert_eq!(set(&[DURABILITY, IMPORT, USERS]).read_by(Rules::NEWEST), import);
        assert_eq!(set(&[DURABILITY, USERS]).read_by(Rules::NEWEST), set(&[DURABILITY, USERS]));
    }

    #[test]
    fn a_skipped_variant_is_not_read_under_its_own_name() {
        assert!(MetaChange::from_json(br#"{"import":{"forget":7}}"#).is_err());
    }

    #[test]
    fn every_released_operation_keeps_its_json() {
        let placement = r#""partitions":[],"meta":{"replicas":[],"leader":"n1"}"#;
        let moving = r#"{"bytes_per_s":1,"at_once":1,"down_after_s":1}"#;
        let functions = r#"{"id":1,"known_epoch":2,"may_repeat":false,"action":"flush","libraries":[]}"#;
        for json in [
            r#"{"set":{"timeout":"5"}}"#,
            r#"{"tls_client":["n1","127.0.0.1:7"]}"#,
            r#"{"worker_ports":["n1",null]}"#,
            r#"{"addresses":{"node":"n1","store":"1","client":"a:1","tls_client":null,"peer":"a:2"}}"#,
            r#"{"lead":[1,"n1"]}"#,
            r#"{"drain":["n1",true]}"#,
            r#"{"replace":{"node":"n1","old_store":"1","new_store":"2"}}"#,
            &format!(
                r#"{{"apply":{{"planned_epoch":1,"nodes":[],"replicas":3,"moving":{moving},{placement}}}}}"#
            ),
            r#""abort""#,
            r#"{"here":"n1"}"#,
            &format!(r#"{{"down":{{"planned_epoch":1,"nodes":[],{placement}}}}}"#),
            r#"{"level":7}"#,
            r#"{"arrived":[[1,[2]]]}"#,
            r#"{"left":[[1,[2]]]}"#,
            r#"{"aside":[]}"#,
            r#"{"reseat":[[1,2]]}"#,
            r#"{"recover":{"group":1,"incarnation":2,"accept_loss":false}}"#,
            &format!(r#"{{"functions":{functions}}}"#),
        ] {
            assert_eq!(MetaChange::from_json(json.as_bytes()).unwrap().to_json(), json.as_bytes(), "{json}");
        }
    }

    #[test]
    fn a_field_that_older_logs_lack_has_a_default() {
        let recover = MetaChange::from_json(br#"{"recover":{"group":1,"incarnation":2}}"#);
        assert_eq!(recover, Ok(MetaChange::Recover { group: 1, incarnation: 2, accept_loss: false }));
        let addresses = br#"{"addresses":{"node":"n1","store":"1","client":"a:1","peer":"a:2"}}"#;
        assert!(MetaChange::from_json(addresses).is_ok());
    }
}
