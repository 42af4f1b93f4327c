//! Decides what the directives of `redis-server` mean for a single server. A later one overrides an earlier one.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_session::{Persistence, StopMode};
use ringfort_toolkit::users::Users;
use ringfort_wire::acl::{DEFAULT_USER, User, check_name};
use ringfort_wire::request::DATABASES;
use ringfort_wire::settings::{
    self, Kind, MAXMEMORY, Meaning, PROTECTED_MODE, REQUIREPASS, Setting, TCP_KEEPALIVE, meaning,
    nearest_value,
};

use super::directives::{self, Arguments, Directive};

const DEFAULT_PORT: u16 = 6379;
/// The value of `save` in Redis, unless an option gives another.
const DEFAULT_SAVE_POINTS: &str = "3600 1 300 100 60 10000";
/// Most addresses of `bind`, as in Redis.
const BIND_MAX: usize = 16;
/// Version 0.4.0 starts with any value of these options, so a wrong one gets only a warning.
const FORGIVEN: [&str; 4] = ["aof-load-truncated", "databases", "supervised", TCP_KEEPALIVE];
/// The files of the modules for JSON and Bloom filters, of Redis and of Valkey, without `lib` and their extension.
const BUILT_IN_MODULES: [&str; 4] = ["rejson", "redisbloom", "json", "valkey_bloom"];

/// Whose defaults apply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Defaults {
    /// The defaults of `up --single`: loopback, and the memory limit of a cluster.
    #[default]
    Single,
    /// The defaults of `redis-server`: all interfaces in protected mode, and no memory limit.
    Redis,
}

/// The checked options. Paths are relative to [`Options::dir`].
#[derive(Debug, Default)]
pub(super) struct Options {
    pub(super) defaults: Defaults,
    /// The TCP port; 0 for a free one, and `None` for none.
    pub(super) port: Option<u16>,
    pub(super) bind: Vec<String>,
    pub(super) unix_socket: Option<PathBuf>,
    /// The permissions of the Unix socket; 0 leaves them to the umask.
    pub(super) unix_socket_mode: u32,
    pub(super) dir: Option<PathBuf>,
    /// Whether the program is named `valkey-server`.
    pub(super) is_named_valkey: bool,
    has_config_file: bool,
    has_save: bool,
    pub(super) persistence: Persistence,
    pub(super) on_sigterm: StopMode,
    pub(super) on_sigint: StopMode,
    /// Most bytes at the end of an append-only file that are left out if they are damaged.
    pub(super) damaged_bytes_max: u64,
    /// Whether an append-only file is refused if its last command is cut off.
    pub(super) refuses_truncated: bool,
    /// Whether the load of Redis's files leaves out what Ringfort cannot hold.
    pub(super) skips_unsupported: bool,
    /// The option `sharded`; `None` if it is not given.
    pub(super) is_sharded: Option<bool>,
    pub(super) syncs_always: bool,
    pub(super) db_file_name: String,
    pub(super) append_file_name: String,
    pub(super) append_dir_name: String,
    pub(super) is_daemon: bool,
    /// The socket of systemd, if that supervises the server.
    pub(super) notify_socket: Option<String>,
    /// The commands that are turned off, in lower case.
    pub(super) disabled: Vec<String>,
    pub(super) pid_file: Option<PathBuf>,
    pub(super) log_file: Option<PathBuf>,
    pub(super) log_level: &'static str,
    pub(super) acl_file: Option<PathBuf>,
    pub(super) users: OrderedMap<String, User>,
    /// The value of every setting that can be changed.
    pub(super) settings: OrderedMap<String, String>,
    /// What the user must be told.
    pub(super) notes: Vec<String>,
    pub(super) warnings: Vec<String>,
    ignored: OrderedSet<String>,
}

impl Options {
    /// Checks the directives, and reads the ACL file.
    ///
    /// # Errors
    /// Each directive that is wrong or refused, with its place.
    pub(super) fn new(arguments: &Arguments, defaults: Defaults) -> anyhow::Result<Self> {
        let bind = if defaults == Defaults::Redis { "* -::*" } else { "127.0.0.1" };
        let mut options = Self {
            defaults,
            is_named_valkey: super::arguments::program_name() == "valkey-server",
            has_config_file: arguments.has_file,
            port: Some(DEFAULT_PORT),
            bind: bind.split(' ').map(str::to_owned).collect(),
            db_file_name: "dump.rdb".to_owned(),
            append_file_name: "appendonly.aof".to_owned(),
            append_dir_name: "appendonlydir".to_owned(),
            log_level: "warn",
            ..Self::default()
        };
        let mut problems = Vec::new();
        for directive in &arguments.directives {
            let Err(error) = options.take(directive) else { continue };
            let is_forgiven = FORGIVEN.contains(&directive.name.as_str()) && directive.values.len() == 1;
            let list = if is_forgiven { &mut options.warnings } else { &mut problems };
            list.push(format!("{}: {error:#}", directive.label()));
        }
        ensure!(problems.is_empty(), "{}", problems.join("\n"));
        if !options.has_save && options.stands_in_for_redis() {
            options.persistence.add_points(DEFAULT_SAVE_POINTS).map_err(anyhow::Error::msg)?;
        }
        // As in Redis: systemd listens only to the process that it has started.
        options.is_daemon &= options.notify_socket.is_none();
        // Beside a socket, port 0 is how Redis is kept off the network.
        if options.bind.is_empty() || options.port == Some(0) && options.unix_socket.is_some() {
            options.port = None;
        }
        ensure!(
            options.port.is_some() || options.unix_socket.is_some(),
            "there is neither a port nor a unixsocket"
        );
        options.finish_users()?;
        options.add_default_settings();
        if !options.ignored.is_empty() {
            let names: Vec<&str> = options.ignored.iter().map(String::as_str).collect();
            options.notes.push(format!("these options have no effect in Ringfort: {}", names.join(", ")));
        }
        Ok(options)
    }

    /// The server's working directory.
    pub(super) fn dir(&self) -> &Path {
        self.dir.as_deref().unwrap_or_else(|| Path::new("."))
    }

    /// Whether the server loads and keeps data by Redis's defaults. A bare `up --single` does neither.
    fn stands_in_for_redis(&self) -> bool {
        self.defaults == Defaults::Redis || self.has_config_file || self.dir.is_some()
    }

    /// Whether the data in `dir` belongs to this server.
    pub(super) fn uses_dir(&self) -> bool {
        self.stands_in_for_redis() || self.keeps_data()
    }

    /// Whether Redis would keep any write under these options.
    pub(super) fn keeps_data(&self) -> bool {
        [StopMode::Default, self.on_sigterm, self.on_sigint]
            .into_iter()
            .any(|mode| self.persistence.saves_at(mode))
    }

    fn take(&mut self, directive: &Directive) -> anyhow::Result<()> {
        let path = || directive.value().map(|value| (!value.is_empty()).then(|| PathBuf::from(value)));
        let yes_or_no = || choose(directive, &[("yes", true), ("no", false)]);
        match directive.name.as_str() {
            "port" => {
                let port =
                    directive.value()?.parse::<u16>().ok().context("write a number from 0 to 65535")?;
                let takes_free_port = directive.is_flag() && self.defaults == Defaults::Single;
                self.port = (port != 0 || takes_free_port).then_some(port);
            }
            "bind" => {
                self.bind = directive.words().into_iter().map(str::to_owned).collect();
                let has_comment = self.bind.iter().any(|word| word.starts_with('#'));
                let is_valid = !directive.values.is_empty() && self.bind.len() <= BIND_MAX && !has_comment;
                ensure!(is_valid, "write 1 to {BIND_MAX} addresses, and nothing else");
            }
            "unixsocket" => self.unix_socket = path()?,
            "unixsocketperm" => {
                let mode = u32::from_str_radix(directive.value()?, 8).ok().filter(|mode| *mode <= 0o777);
                self.unix_socket_mode = mode.context("write an octal mode, such as 700")?;
            }
            "dir" => self.dir.get_or_insert_default().push(path()?.context("the value is empty")?),
            "save" => {
                self.persistence.add_points(&directive.words().join(" ")).map_err(anyhow::Error::msg)?;
                self.has_save = true;
            }
            "appendonly" => self.persistence.appends = yes_or_no()?,
            "shutdown-on-sigterm" => self.on_sigterm = stop_mode(directive)?,
            "shutdown-on-sigint" => self.on_sigint = stop_mode(directive)?,
            "aof-load-corrupt-tail-max-size" => {
                self.damaged_bytes_max =
                    settings::memory(directive.value()?).context("write a number of bytes")?;
            }
            "aof-load-truncated" => self.refuses_truncated = !yes_or_no()?,
            "skip-unsupported" => self.skips_unsupported = directive.values.is_empty() || yes_or_no()?,
            "sharded" => self.is_sharded = Some(yes_or_no()?),
            "appendfsync" => {
                self.syncs_always =
                    choose(directive, &[("always", true), ("everysec", false), ("no", false)])?;
            }
            "dbfilename" => self.db_file_name = file_name(directive)?,
            "appendfilename" => self.append_file_name = file_name(directive)?,
            "appenddirname" => self.append_dir_name = file_name(directive)?,
            "daemonize" => self.is_daemon = yes_or_no()?,
            "supervised" => {
                let is_supervised = choose(directive, &[("systemd", true), ("auto", true), ("no", false)])?;
                self.notify_socket =
                    std::env::var("NOTIFY_SOCKET").ok().filter(|socket| is_supervised && !socket.is_empty());
            }
            "databases" => ensure!(
                directive.value()?.parse().is_ok_and(|count: u8| count <= DATABASES),
                "there are only {DATABASES} databases, so SELECT {DATABASES} and above fail"
            ),
            "rename-command" if let [name] = directive.words()[..] => {
                let rule = format!("-{name}");
                let is_known =
                    !name.contains(['@', '|']) && User::default().with_rules([rule.as_str()]).is_ok();
                ensure!(is_known, "no such command");
                self.disabled.push(name.to_ascii_lowercase());
            }
            "loadmodule" if directive.values.first().is_some_and(|file| is_built_in_module(file)) => {
                ensure!(directive.values.len() == 1, "this module is built in, and takes no arguments");
                let note = "has no effect: the commands JSON.* and BF.* are built in";
                self.notes.push(format!("{} {note}", directive.label()));
            }
            "pidfile" => self.pid_file = path()?,
            "logfile" => self.log_file = path()?,
            "loglevel" => {
                let levels = [
                    ("debug", "debug"),
                    ("verbose", "info"),
                    ("notice", "warn"),
                    ("warning", "warn"),
                    ("nothing", "off"),
                ];
                self.log_level = choose(directive, &levels)?;
            }
            "aclfile" => self.acl_file = path()?,
            "user" => self.add_user(directive)?,
            settings::CLIENT_OUTPUT_BUFFER_LIMIT => self.set_output_limits(directive)?,
            _ => self.take_by_table(directive)?,
        }
        Ok(())
    }

    /// Takes an option that means the same here as in CONFIG SET.
    fn take_by_table(&mut self, directive: &Directive) -> anyhow::Result<()> {
        let name = directive.name.as_str();
        let value = directive.values.join(" ");
        match meaning(name.as_bytes()) {
            Some(Meaning::Obeyed(setting))
                if setting.kind == Kind::Percentiles || name == settings::SENTINEL_NAMES =>
            {
                self.set(setting, &directive.words().join(" "))?;
            }
            Some(Meaning::Obeyed(setting)) => self.set(setting, directive.value()?)?,
            Some(Meaning::Refused { neutral, cure }) => {
                ensure!(
                    neutral.is_some_and(|neutral| value.eq_ignore_ascii_case(neutral)),
                    "not supported: {cure}"
                );
            }
            Some(meaning) => {
                check_count(directive)?;
                match meaning {
                    _ if settings::find(name.as_bytes()).is_some_and(|setting| setting.default == value) => {}
                    Meaning::Fixed(why) => {
                        self.notes.push(format!("{} has no effect: {why}", directive.label()))
                    }
                    _ => self.ignored.extend([name.to_owned()]),
                }
            }
            None => {
                match settings::ALL.iter().find(|setting| strsim::osa_distance(setting.name, name) <= 2) {
                    Some(setting) => bail!("no such option; did you mean {}?", setting.name),
                    None => bail!("no such option"),
                }
            }
        }
        Ok(())
    }

    fn set(&mut self, setting: &Setting, value: &str) -> anyhow::Result<()> {
        if let Some(nearest) = nearest_value(setting, value) {
            self.warnings
                .push(format!("{} is '{nearest}', because '{value}' needs a newer Redis", setting.name));
            return self.set(setting, &nearest);
        }
        let value = setting.parse(value.as_bytes()).map_err(anyhow::Error::msg)?;
        self.settings.insert(setting.kept_as.to_owned(), value);
        Ok(())
    }

    /// Takes the limits of subscribers. Every stock config also names the two classes that are fixed here.
    fn set_output_limits(&mut self, directive: &Directive) -> anyhow::Result<()> {
        let setting = settings::find(directive.name.as_bytes()).context("no such option")?;
        for group in directive.words().chunks(4) {
            let class = group[0].to_ascii_lowercase();
            if group.len() == 4 && matches!(class.as_str(), "normal" | "replica" | "slave") {
                self.ignored.insert(format!("{} {class}", setting.name));
            } else {
                self.set(setting, &group.join(" "))?;
            }
        }
        Ok(())
    }

    fn add_user(&mut self, directive: &Directive) -> anyhow::Result<()> {
        let words = match directive.values.as_slice() {
            [_] => directive.words(),
            values => values.iter().map(String::as_str).collect(),
        };
        let [name, rules @ ..] = words.as_slice() else { bail!("the name is missing") };
        let name = check_name(name.as_bytes()).map_err(anyhow::Error::msg)?;
        let user = User::default().with_rules(rules.iter().copied())?;
        ensure!(self.users.insert(name.to_owned(), user).is_none(), "the user '{name}' is there twice");
        Ok(())
    }

    /// Reads the ACL file, and decides between `requirepass` and the rules of `default`.
    fn finish_users(&mut self) -> anyhow::Result<()> {
        if let Some(path) = &self.acl_file {
            ensure!(self.users.is_empty(), "name the users either by `user` or in the aclfile, not in both");
            let path = self.dir().join(path);
            let name = path.display().to_string();
            let text = String::from_utf8(directives::read_file(&path)?).with_context(|| name.clone())?;
            self.users = Users::parse(&text, &name)?.into_map();
        }
        // Redis silently drops `requirepass` here, even if that leaves the server open.
        if let Some(default) = self.users.get(DEFAULT_USER)
            && let Some(password) = self.settings.remove(REQUIREPASS).filter(|password| !password.is_empty())
        {
            ensure!(
                !default.accepts(None),
                "requirepass contradicts `user default` with nopass: remove one of them"
            );
            if !default.accepts(Some(&ringfort_wire::acl::PasswordHash::of(password.as_bytes()))) {
                self.notes.push("as in Redis, `user default` overrides requirepass".to_owned());
            }
        }
        Ok(())
    }

    fn add_default_settings(&mut self) {
        let is_redis = self.defaults == Defaults::Redis;
        for setting in settings::ALL.iter().filter(|setting| setting.fixed.is_none()) {
            let default = match setting.name {
                MAXMEMORY if !is_redis => "1073741824",
                PROTECTED_MODE => "yes",
                _ => setting.value(None),
            };
            self.settings.entry(setting.kept_as.to_owned()).or_insert_with(|| default.to_owned());
        }
    }
}

/// Counts the values of an option without effect, so that a directive which has slipped onto its line is not lost with it.
fn check_count(directive: &Directive) -> anyhow::Result<()> {
    match (directive.name.as_str(), directive.values.len()) {
        ("oom-score-adj-values", 3) => Ok(()),
        _ => directive.value().map(drop),
    }
}

/// Parses `shutdown-on-sigterm` or `shutdown-on-sigint`. A signal always stops this server, and it has no replica to wait for.
fn stop_mode(directive: &Directive) -> anyhow::Result<StopMode> {
    let mut mode = StopMode::Default;
    for word in directive.words() {
        match word.to_ascii_lowercase().as_str() {
            "save" if mode != StopMode::NoSave => mode = StopMode::Save,
            "nosave" if mode != StopMode::Save => mode = StopMode::NoSave,
            "default" | "now" | "force" | "safe" | "failover" => {}
            _ => bail!("write default, save or nosave"),
        }
    }
    Ok(mode)
}

fn choose<T: Copy>(directive: &Directive, choices: &[(&str, T)]) -> anyhow::Result<T> {
    let value = directive.value()?;
    let chosen = choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(value)).map(|(_, choice)| *choice);
    chosen.with_context(|| {
        format!("write {}", choices.iter().map(|(word, _)| *word).collect::<Vec<_>>().join(" or "))
    })
}

fn file_name(directive: &Directive) -> anyhow::Result<String> {
    let name = directive.value()?;
    ensure!(!name.contains('/'), "write a name, not a path");
    Ok(name.to_owned())
}

fn is_built_in_module(file: &str) -> bool {
    let name = Path::new(file).file_stem().and_then(|name| name.to_str()).unwrap_or_default();
    BUILT_IN_MODULES.contains(&name.trim_start_matches("lib"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str, defaults: Defaults) -> anyhow::Result<Options> {
        Options::new(&directives::read(&line.split(' ').map(Into::into).collect::<Vec<_>>())?, defaults)
    }

    #[test]
    fn every_setting_is_a_flag() {
        for setting in settings::ALL.iter().filter(|setting| setting.fixed.is_none()) {
            let flag = Directive::flag(setting.name, vec![setting.default.to_owned()]);
            assert_eq!(
                Options::new(&Arguments { directives: vec![flag], has_file: false }, Defaults::Single)
                    .unwrap()
                    .settings[setting.kept_as],
                setting.default
            );
        }
    }

    #[test]
    fn only_built_in_modules_may_be_loaded() {
        let load = |module: &str| parse(&format!("--loadmodule {module}"), Defaults::Redis);
        for module in ["modules/rejson.so", "librejson.dylib", "redisbloom.so"] {
            assert!(load(module).unwrap().notes.concat().contains("built in"), "{module}");
        }
        for module in ["rejson/redisearch.so", "redisbloom.so ERROR_RATE 0.1"] {
            assert!(load(module).is_err(), "{module}");
        }
    }

    #[test]
    fn what_protects_access_is_never_ignored() {
        for (line, error) in [
            ("--requirepas x", "did you mean requirepass?"),
            ("--requirepass", "the value is missing"),
            ("--requirepass --appendonly yes", "it takes one value"),
            ("--hz 10 requirepass x", "it takes one value"),
            ("--requirepass x --user default on nopass", "contradicts"),
            ("--rename-command flushall x", "not supported"),
            ("--rename-command flushal ''", "no such command"),
            ("--tls-port 1", "not supported"),
            ("--import-mode yes", "not supported"),
            ("--unixsocketgroup x", "not supported"),
            ("--aclfile /no/such.acl", "cannot read"),
            ("--port 0", "neither a port nor a unixsocket"),
        ] {
            let refusal = format!("{:#}", parse(line, Defaults::Redis).unwrap_err());
            assert!(refusal.contains(error), "{line}: {refusal}");
        }
        assert_eq!(parse("--port 0 --unixsocket s", Defaults::Single).unwrap().port, None);
        assert_eq!(parse("--port 1", Defaults::Single).unwrap().settings[PROTECTED_MODE], "yes");
        assert_eq!(parse("--port 1", Defaults::Redis).unwrap().settings[PROTECTED_MODE], "yes");
    }

    #[test]
    fn a_value_that_cannot_be_obeyed_exactly_gets_a_warning() {
        for (line, warning) in [
            ("--databases 33", "only 32 databases"),
            ("--tcp-keepalive -1", "between 0 and"),
            ("--supervised upstart", "write systemd or"),
            ("--maxmemory-policy volatile-lrm", "is 'volatile-lru'"),
            ("--notify-keyspace-events KEAoc", "is 'KEA'"),
        ] {
            assert!(parse(line, Defaults::Redis).unwrap().warnings[0].contains(warning), "{line}");
        }
        assert!(
            parse("--databases 32 --tls-ciphers x --io-threads 4", Defaults::Redis)
                .unwrap()
                .warnings
                .is_empty()
        );
    }

    #[test]
    fn the_data_is_kept_if_redis_would_keep_it() {
        for (line, is_kept, is_kept_by_redis_server) in [
            ("--appendonly no", false, true),
            ("/dev/null", true, true),
            ("--dir d --appendonly no", true, true),
            ("--dir d --shutdown-on-sigterm nosave", true, true),
            ("--dir d --save", false, false),
            ("--dir d --save ''", false, false),
            ("/dev/null --save \"\"", false, false),
            ("--save --appendonly yes", true, true),
            ("--save --save 60 1", true, true),
            ("--save --shutdown-on-sigint save now", true, true),
        ] {
            assert_eq!(parse(line, Defaults::Single).unwrap().keeps_data(), is_kept, "{line}");
            assert_eq!(parse(line, Defaults::Redis).unwrap().keeps_data(), is_kept_by_redis_server, "{line}");
        }
    }
}
