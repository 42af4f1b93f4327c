//! The section `[settings]`, which holds the settings of CONFIG SET under Redis's names.
//!
//! A new cluster forms with them. Later only `ringfort apply`, or saving the file under `ringfort up`, sets them.

use ringfort_ordered::OrderedMap;
use ringfort_wire::settings::{
    self, CLIENT_OUTPUT_BUFFER_LIMIT, Kind, MAXMEMORY, MAXMEMORY_POLICY, Meaning, PROTECTED_MODE,
    REQUIREPASS, Setting, meaning,
};
use toml::de::{DeTable, DeValue};

use super::Config;
use super::read::{Problem, line_of, nearest, where_it_belongs};
use super::values::{kind, maxmemory, memory, printable, seconds};

const NO_PASSWORDS: &str =
    "the file holds no password: use 'password_file' in [cluster], or `ringfort users`";

/// Values by the names of their settings.
pub type SettingValues = OrderedMap<String, String>;

/// The settings that a config file or a backup may have: all that can change, except the password and the older names.
pub fn storable() -> impl Iterator<Item = &'static Setting> {
    settings::ALL.iter().filter(|it| it.fixed.is_none() && it.name == it.kept_as && it.name != REQUIREPASS)
}

impl Config {
    /// The settings with which a cluster forms.
    pub(crate) fn first_settings(&self) -> SettingValues {
        let mut values = SettingValues::from([
            (MAXMEMORY.to_owned(), self.cluster.maxmemory.unwrap_or_default().to_string()),
            (
                MAXMEMORY_POLICY.to_owned(),
                self.cluster.maxmemory_policy.unwrap_or_default().name().to_owned(),
            ),
        ]);
        values.extend(self.settings.clone());
        values
    }

    /// Whether protected mode is on, unless the cluster has that setting.
    pub fn is_protected(&self) -> bool {
        let of_settings = self.settings.get(PROTECTED_MODE).map(|value| value == "yes");
        of_settings.or(self.cluster.protected_mode).unwrap_or(true)
    }

    /// Whether the file turns protected mode on or off in either section.
    pub fn names_protected_mode(&self) -> bool {
        self.cluster.protected_mode.is_some() || self.settings.contains_key(PROTECTED_MODE)
    }

    /// The settings that the file states in either section.
    pub fn stated_settings(&self) -> SettingValues {
        self.settings_of_cluster_section().into_iter().chain(self.settings.clone()).collect()
    }

    /// Returns a warning for each key of `[cluster]` that `[settings]` overrides with another value.
    pub fn override_warnings(&self) -> Vec<String> {
        let mut overridden = self.settings_of_cluster_section();
        overridden.retain(|name, value| self.settings.get(name).is_some_and(|other| other != value));
        let warning = |name: &String| {
            format!(
                "{name} in [settings] overrides {} in [cluster]: remove one of them",
                name.replace('-', "_")
            )
        };
        overridden.keys().map(warning).collect()
    }

    fn settings_of_cluster_section(&self) -> SettingValues {
        let cluster = &self.cluster;
        let all = [
            (MAXMEMORY, cluster.maxmemory.map(|it| it.to_string())),
            (MAXMEMORY_POLICY, cluster.maxmemory_policy.map(|it| it.name().to_owned())),
            (PROTECTED_MODE, cluster.protected_mode.map(|is_on| if is_on { "yes" } else { "no" }.to_owned())),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }
}

/// Reads the section, and adds its mistakes to `problems`. `text` is the whole file.
pub(super) fn read(section: &DeTable<'_>, text: &str, problems: &mut Vec<Problem>) -> SettingValues {
    let mut values = SettingValues::new();
    for (key, value) in section {
        if let Err(why) = add(&mut values, key.get_ref(), value.get_ref()) {
            problems.push(Problem { line: line_of(text, key.span().start), text: why });
        }
    }
    values
}

/// The hint for an unknown key of another section, if that key names a setting that can change.
pub(super) fn hint(key: &str) -> Option<&'static str> {
    let setting = find(key).filter(|setting| setting.fixed.is_none())?;
    Some(if setting.name == REQUIREPASS { NO_PASSWORDS } else { "it belongs in [settings]" })
}

/// Finds a setting, also by the spelling of the file's other keys.
pub(super) fn find(key: &str) -> Option<&'static Setting> {
    settings::find(key.replace('_', "-").as_bytes())
}

fn add(values: &mut SettingValues, key: &str, value: &DeValue<'_>) -> Result<(), String> {
    let setting = match meaning(key.replace('_', "-").as_bytes()).ok_or_else(|| unknown(key))? {
        Meaning::Obeyed(setting) => setting,
        Meaning::Harmless => return Ok(()),
        Meaning::Fixed(why) | Meaning::Refused { cure: why, .. } => {
            let cure = where_it_belongs(key).unwrap_or_else(|| format!("so remove it: {why}"));
            return Err(format!("'{}' in [settings] cannot be set, {cure}", printable(key)));
        }
    };
    let parsed = parse(setting, value).map_err(|why| format!("'{key}' in [settings] {why}"))?;
    match values.insert(setting.kept_as.to_owned(), parsed) {
        Some(_) => Err(format!("'{key}' in [settings] is there under another name too: remove one")),
        None => Ok(()),
    }
}

fn unknown(key: &str) -> String {
    let names: Vec<&str> = storable().map(|setting| setting.name).collect();
    let hint = where_it_belongs(key)
        .or_else(|| nearest(key, &names).map(|name| format!("did you mean '{name}'?")))
        .unwrap_or_else(|| "Ringfort has no such setting".to_owned());
    format!("unknown key '{}' in [settings]; {hint}", printable(key))
}

/// Returns a value as CONFIG GET shows it. An error continues a sentence that begins with the key.
fn parse(setting: &Setting, value: &DeValue<'_>) -> Result<String, String> {
    if setting.name == REQUIREPASS {
        return Err(format!("is refused, because {NO_PASSWORDS}"));
    }
    let text = match (setting.kind, value) {
        (Kind::Memory, _) if setting.name == MAXMEMORY => maxmemory(value)?.to_string(),
        (Kind::Memory, _) => memory(value)?.to_string(),
        (Kind::Bool, DeValue::Boolean(is_on)) => if *is_on { "yes" } else { "no" }.to_owned(),
        (Kind::Bool, _) => match text_of(value)?.to_ascii_lowercase().as_str() {
            "true" | "on" | "1" => "yes".to_owned(),
            "false" | "off" | "0" => "no".to_owned(),
            other => other.to_owned(),
        },
        (Kind::Text | Kind::Percentiles, DeValue::Array(items)) => {
            items.iter().map(|item| text_of(item.get_ref())).collect::<Result<Vec<_>, _>>()?.join(" ")
        }
        (_, DeValue::String(text))
            if setting.name == settings::TIMEOUT
                && let Some(seconds) = seconds(text) =>
        {
            seconds.to_string()
        }
        _ => text_of(value)?,
    };
    match setting.parse(text.as_bytes()) {
        Ok(parsed) if parsed.is_empty() && setting.name == CLIENT_OUTPUT_BUFFER_LIMIT => {
            Err("must name the class pubsub, as in \"pubsub 32mb 8mb 60\"".to_owned())
        }
        // The description names the unit.
        Err(why) if matches!(setting.kind, Kind::Integer { .. }) => {
            Err(format!("is '{}': {why}. {}", printable(&text), setting.doc))
        }
        parsed => parsed.map_err(|why| format!("is '{}': {why}", printable(&text))),
    }
}

/// Returns a number in decimal, or a text with one plain space between its words.
fn text_of(value: &DeValue<'_>) -> Result<String, String> {
    let text = match value {
        DeValue::String(text) => text.split_whitespace().collect::<Vec<_>>().join(" "),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map_err(|_| "is too large".to_owned())?
            .to_string(),
        DeValue::Float(number) => {
            number.as_str().parse::<f64>().map_err(|_| "is no number".to_owned())?.to_string()
        }
        other => return Err(format!("must be a number or text in quotes, not {}", kind(other))),
    };
    if text.contains(char::is_control) {
        Err("has a control character: delete it".to_owned())
    } else {
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ConfigError, LOCAL_TOML};

    fn with(lines: &str) -> Result<Config, ConfigError> {
        Config::parse(&format!("[settings]\n{lines}\n{LOCAL_TOML}"), "x.toml")
    }

    #[test]
    fn values_are_read_as_people_write_them() {
        for (line, name, value) in [
            ("maxmemory = '1.5 GB'", "maxmemory", "1610612736"),
            ("maxmemory = 0", "maxmemory", "0"),
            ("maxmemory = ' Auto'", "maxmemory", "auto"),
            ("maxmemory_policy = 'AllKeys-LRU'", "maxmemory-policy", "allkeys-lru"),
            ("MaxClients = 20_000", "maxclients", "20000"),
            ("timeout = ' 30 '", "timeout", "30"),
            ("hz = 15\ndynamic_hz = false\ntcp_keepalive = 30", "tcp-keepalive", "30"),
            ("script-units = 1e8", "script-units", "100000000"),
            ("slowlog-log-slower-than = -1", "slowlog-log-slower-than", "-1"),
            ("lua-time-limit = 0x10", "busy-reply-threshold", "16"),
            ("atomic-multikey = true", "atomic-multikey", "yes"),
            ("latency-tracking = 'False'", "latency-tracking", "no"),
            (
                "latency-tracking-info-percentiles = [50, 99.9]",
                "latency-tracking-info-percentiles",
                "50 99.9",
            ),
            ("sentinel-names = ['a\u{a0}b', 'c\"']", "sentinel-names", "a b c\""),
            ("notify-keyspace-events = ''", "notify-keyspace-events", ""),
        ] {
            let config = with(line).unwrap();
            assert_eq!(config.settings, SettingValues::from([(name.to_owned(), value.to_owned())]));
            assert_eq!(Config::parse(&config.to_toml(), "written").unwrap(), config);
        }
        for setting in storable() {
            let config = with(&format!("{} = {:?}", setting.name, setting.value(None))).unwrap();
            assert_eq!(config.settings[setting.name], setting.value(None));
        }
    }

    #[test]
    fn a_mistake_is_named_with_its_cure() {
        for (lines, part) in [
            ("maxclient = 1", "x.toml:2: unknown key 'maxclient' in [settings]; did you mean 'maxclients'?"),
            ("replicas = 1", "it belongs in [cluster]"),
            ("requirepass = 'sesame'", "use 'password_file'"),
            ("appendonly = false", "see 'durability'"),
            ("maxclients = 0", "between 1 and"),
            ("timeout = 1.5", "into an integer"),
            ("busy-reply-threshold = '5s'", "this many ms"),
            ("timeout = true", "not true or false"),
            ("maxmemory = ''", "write bytes with"),
            ("client-output-buffer-limit = 'slave 0 0 0'", "class pubsub"),
            ("lua-time-limit = 1\nbusy-reply-threshold = 2", "under another name"),
            ("[log]\nmaxmemory_samples = 1", "in [log]; it belongs in [settings]"),
            ("[log]\nrequirepass = 'sesame'", "use 'password_file'"),
        ] {
            let error = with(lines).unwrap_err().to_string();
            assert!(error.contains(part) && !error.contains("sesame"), "{error}");
        }
    }

    #[test]
    fn a_new_cluster_gets_the_section_before_the_older_keys() {
        let config = with("maxmemory = 7\natomic-multikey = true\nprotected-mode = false").unwrap();
        assert_eq!(config.first_settings()["atomic-multikey"], "yes");
        assert_eq!(config.first_settings()[MAXMEMORY], "7");
        assert!(config.maxmemory_warning().is_some() && !config.exposure().is_protected);
        let shipped = Config::parse(LOCAL_TOML, "x.toml").unwrap();
        assert!(with("").unwrap() == shipped && shipped.hash() != config.hash());
    }

    #[test]
    fn only_written_keys_of_the_cluster_section_state_a_setting() {
        let text =
            LOCAL_TOML.replace("\nmaxmemory =", "\n# maxmemory =") + "[settings]\nprotected-mode = true";
        let stated = Config::parse(&text, "x.toml").unwrap().stated_settings();
        assert_eq!(Vec::from_iter(stated.into_keys()), [MAXMEMORY_POLICY, PROTECTED_MODE]);
        assert_eq!(with("maxmemory = 7\nprotected-mode = true").unwrap().override_warnings().len(), 1);
    }

    #[test]
    fn the_timeout_may_have_a_unit() {
        assert_eq!(with("timeout = '5m'").unwrap().settings["timeout"], "300");
    }
}
