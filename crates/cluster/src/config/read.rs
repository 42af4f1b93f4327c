//! Parses TOML text into a [`Config`] by the [table of keys](super::keys), collecting every problem with its line number.

mod addresses;
mod node;

use ringfort_net::tls::AuthClients;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::keys::{CLUSTER, LOG, PROXY, TLS, Table, keys};
use super::values::{as_switch, kind, printable};
use super::{
    ClusterConfig, Config, LEADERS_AUTO, LogConfig, NO_ADDRESS, ProxyConfig, TlsConfig, mistakes, settings,
};
use addresses::Address;

const TOP: &str = "the file";
const SECTIONS: [&str; 6] = ["cluster", "settings", "tls", "proxy", "log", "node"];
/// The ports for clients. Each has a twin whose key begins with `tls_`.
const CLIENT_PORTS: [&str; 5] = ["listen", "client", "worker_port", "proxy", "sentinel"];
/// The fewest nodes with which the meta group survives one of them.
const LOSING_NODES_MIN: usize = 3;

/// One problem in a config file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Problem {
    /// Line number, starting at 1.
    pub(super) line: usize,
    /// What is wrong and what to do, one line.
    pub(super) text: String,
}

/// Parses and validates a whole file.
pub(super) fn config(text: &str) -> Result<Config, Vec<Problem>> {
    let root = DeTable::parse(text).map_err(|error| {
        let line = line_of(text, error.span().map_or(0, |span| span.start));
        let why = error.message().lines().map(str::trim).collect::<Vec<_>>().join(", ");
        vec![
            mistakes::explain(text, line)
                .unwrap_or_else(|| Problem { line, text: format!("not TOML: {why}") }),
        ]
    })?;
    let mut reader = Reader::default();
    let config = reader.root(Section::root(text, root.get_ref()));
    config.filter(|_| reader.problems.is_empty()).ok_or(reader.problems)
}

/// One section of the file.
#[derive(Clone, Copy)]
pub(super) struct Section<'a> {
    name: &'static str,
    pub(super) line: usize,
    table: &'a DeTable<'a>,
    /// The whole file.
    text: &'a str,
}

impl<'a> Section<'a> {
    pub(super) fn root(text: &'a str, table: &'a DeTable<'a>) -> Self {
        Self { name: TOP, line: 1, table, text }
    }

    pub(super) fn get(&self, key: &str) -> Option<&'a Spanned<DeValue<'a>>> {
        self.table.iter().find(|(name, _)| name.get_ref() == key).map(|(_, value)| value)
    }

    /// The section that `value` is, if it is one.
    pub(super) fn child(&self, name: &'static str, value: &'a Spanned<DeValue<'a>>) -> Option<Self> {
        let line = line_of(self.text, value.span().start);
        Some(Self { name, line, table: value.get_ref().as_table()?, text: self.text })
    }

    /// The line of a key, if the section has it.
    pub(super) fn line_of(&self, key: &str) -> Option<usize> {
        self.get(key).map(|value| line_of(self.text, value.span().start))
    }
}

/// Walks the parsed file. A method that returns `None` for a section that is present has recorded a problem.
#[derive(Default)]
struct Reader {
    problems: Vec<Problem>,
    addresses: Vec<Address>,
    /// The key `only` of `[tls]`, which is read before any address.
    is_tls_only: bool,
}

impl Reader {
    fn root(&mut self, root: Section<'_>) -> Option<Config> {
        self.refuse_unknown_keys(root, &SECTIONS);
        if root.get("cluster").is_none() {
            self.report(1, "section [cluster] with the key 'name' is missing");
        }
        let [of_cluster, of_settings, tls, proxy, log] =
            [CLUSTER.section, "[settings]", TLS.section, PROXY.section, LOG.section]
                .map(|name| self.section(root, name, root.get(name.trim_matches(['[', ']']))?));
        let mut cluster = ClusterConfig::default();
        let of_cluster = of_cluster.filter(|section| self.read(*section, &CLUSTER, &mut cluster));
        let settings = of_settings.map(|it| settings::read(it.table, it.text, &mut self.problems));
        let tls = tls.map(|section| self.tls(section));
        let proxy = proxy.map(|section| self.proxy(section));
        let mut log_config = LogConfig::default();
        if let Some(section) = log {
            self.read(section, &LOG, &mut log_config);
        }
        let nodes = self.nodes(root);
        self.check_tls(root);
        self.check_addresses(of_cluster.is_some() && cluster.peer_secret_file.is_none());
        // Give up only after all sections are read, so that one run reports every problem.
        let settings = settings.unwrap_or_default();
        let mut config = Config { cluster, settings, tls, proxy, log: log_config, nodes: nodes? };
        // A node or a zone may be called "Auto".
        let leaders = config.first_leaders();
        if leaders.trim().eq_ignore_ascii_case(LEADERS_AUTO)
            && config.cluster.leaders.is_some()
            && !config.has_node_or_zone(leaders)
        {
            config.cluster.leaders = Some(LEADERS_AUTO.to_owned());
        }
        self.check_cluster(of_cluster?, &config);
        Some(config)
    }

    /// Reads the keys of `table` into `into`, which has the defaults. Returns whether all are valid.
    fn read<T>(&mut self, section: Section<'_>, table: &Table<T>, into: &mut T) -> bool {
        self.refuse_unknown_keys(section, &Vec::from_iter(table.keys().map(|key| key.name)));
        let problems = self.problems.len();
        for row in table.rows {
            let Some(key) = self.source_of(section, row.name) else { continue };
            let port = table.rows.iter().find(|row| row.name == key).and_then(|row| row.default_port);
            let port = port.map(|port| DeValue::String(port.to_string().into()));
            let opens_unasked =
                section.get("host").is_some() && !key.starts_with("tls_") && self.problems.len() == problems;
            let value = match section.get(key).map(Spanned::get_ref) {
                Some(value) => port.as_ref().filter(|_| as_switch(value) == Some(true)).or(Some(value)),
                None => port.as_ref().filter(|_| opens_unasked),
            };
            match value.map(|value| (row.read)(into, value)) {
                Some(Err(why)) => self.report_at(section, key, format!("'{key}' in {} {why}", section.name)),
                None if row.is_required => self.report_missing(section, key),
                _ => {}
            }
        }
        self.problems.len() == problems
    }

    /// Returns the key whose value counts for `key`, or `None` if `[tls] only` closes that port. Under `only`, a TLS port
    /// without an address of its own takes that of the plain port.
    fn source_of(&self, section: Section<'_>, key: &'static str) -> Option<&'static str> {
        let plain = key.strip_prefix("tls_");
        if !self.is_tls_only || !CLIENT_PORTS.contains(&plain.unwrap_or(key)) {
            return Some(key);
        }
        plain.map(|plain| if section.get(key).is_some() { key } else { plain })
    }

    fn tls(&mut self, section: Section<'_>) -> TlsConfig {
        let auth_clients = if section.get("ca_file").is_some() { AuthClients::Yes } else { AuthClients::No };
        let (cert_file, key_file) = Default::default();
        let mut tls = TlsConfig { cert_file, key_file, ca_file: None, auth_clients, is_only: false };
        self.read(section, &TLS, &mut tls);
        self.is_tls_only = tls.is_only;
        if section.get("ca_file").is_none() && tls.auth_clients != AuthClients::No {
            let text = "'auth_clients' in [tls] needs 'ca_file': name the PEM file of the authority that signs clients' \
                        certificates";
            self.report_at(section, "auth_clients", text);
        }
        tls
    }

    fn proxy(&mut self, section: Section<'_>) -> ProxyConfig {
        let (hosts, front) = Default::default();
        let mut proxy = ProxyConfig { listen: NO_ADDRESS, tls_listen: None, metrics: None, hosts, front };
        let is_valid = self.read(section, &PROXY, &mut proxy);
        if self.source_of(section, "tls_listen") == Some("listen") {
            let face = &mut proxy.front.face;
            face.tls_announce = face.tls_announce.take().or_else(|| face.announce.clone());
        }
        if let (NO_ADDRESS, Some(tls)) = (proxy.listen, proxy.tls_listen) {
            proxy.listen = tls;
            proxy.hosts.copy("tls_listen", "listen");
        } else if is_valid && proxy.listen == NO_ADDRESS {
            self.report_missing(section, "listen");
        }
        self.record(section, PROXY.section, None, &proxy.hosts, &mut proxy.addresses());
        proxy
    }

    /// Checks the keys of `[cluster]` that must fit the nodes.
    fn check_cluster(&mut self, section: Section<'_>, config: &Config) {
        let (replicas, nodes) = (config.cluster.replicas, config.nodes.len());
        if usize::from(replicas) > nodes {
            let default = if section.get("replicas").is_none() { " (the default)" } else { "" };
            let text = format!(
                "replicas = {replicas}{default} in [cluster] needs {replicas} nodes, the file has {nodes}: add [[node]] \
                 sections or set replicas = {}",
                if nodes < 3 { 1 } else { 3 }
            );
            self.report_at(section, "replicas", text);
        }
        if config.cluster.empties_lost_partitions && (replicas != 1 || nodes < LOSING_NODES_MIN) {
            let text = format!(
                "'lost_partitions' in [cluster] is \"empty\", which needs replicas = 1 and at least {LOSING_NODES_MIN} \
                 nodes: change those, or remove the key"
            );
            self.report_at(section, "lost_partitions", text);
        }
        let name = config.first_leaders();
        if !["", LEADERS_AUTO].contains(&name) && !config.has_node_or_zone(name) {
            let text = format!(
                "'leaders' in [cluster] is '{}', which is no node and no zone of this file: name one, or write \"auto\", \
                 or \"\" to spread the leaders",
                printable(name)
            );
            self.report_at(section, "leaders", text);
        }
    }

    fn section<'a>(
        &mut self,
        root: Section<'a>,
        name: &'static str,
        value: &'a Spanned<DeValue<'a>>,
    ) -> Option<Section<'a>> {
        let text = match value.get_ref() {
            DeValue::Table(_) => return root.child(name, value),
            DeValue::Array(_) => format!("{name} is written once, with one bracket"),
            other => format!("{name} is a section, not {}", kind(other)),
        };
        self.report(line_of(root.text, value.span().start), text);
        None
    }

    fn refuse_unknown_keys(&mut self, section: Section<'_>, known: &[&str]) {
        for (key, _) in section.table.iter().filter(|(key, _)| !known.contains(&key.get_ref().as_ref())) {
            let (name, hint) = (printable(key.get_ref()), hint(key.get_ref(), section.name, known));
            let text = format!("unknown key '{name}' in {}; {hint}", section.name);
            self.report(line_of(section.text, key.span().start), text);
        }
    }

    fn report_missing(&mut self, section: Section<'_>, key: &str) {
        self.report(section.line, format!("key '{key}' is missing in {}", section.name));
    }

    /// Reports a problem at the line of `key`, or of its section if the key is omitted.
    fn report_at(&mut self, section: Section<'_>, key: &str, text: impl Into<String>) {
        self.report(section.line_of(key).unwrap_or(section.line), text);
    }

    fn report(&mut self, line: usize, text: impl Into<String>) {
        self.problems.push(Problem { line, text: text.into() });
    }
}

pub(super) fn line_of(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

/// Suggests a fix for an unknown key. A key that exists elsewhere is more likely meant than a similar one in this section.
fn hint(key: &str, section: &str, known: &[&str]) -> String {
    let spelled = key.to_ascii_lowercase().replace('-', "_");
    if known.contains(&spelled.as_str()) {
        return format!("did you mean '{spelled}'?");
    }
    let fixed =
        settings::find(key).and_then(|it| it.fixed).filter(|_| [TOP, CLUSTER.section].contains(&section));
    (where_it_belongs(key).or_else(|| settings::hint(key).map(str::to_owned)))
        .or_else(|| nearest(&spelled, known).map(|name| format!("did you mean '{name}'?")))
        .or_else(|| fixed.map(|why| format!("this setting of Redis is fixed: {why}")))
        .unwrap_or_else(|| format!("keys: {}", known.join(", ")))
}

/// Names the sections that have `key`, if there are any.
pub(super) fn where_it_belongs(key: &str) -> Option<String> {
    let name = key.to_ascii_lowercase().replace('-', "_");
    let sections = Vec::from_iter(keys().filter(|it| it.name == name).map(|it| it.section));
    let spelling = if name == key { String::new() } else { format!(", as '{name}'") };
    (!sections.is_empty()).then(|| format!("it belongs in {}{spelling}", sections.join(" or ")))
}

/// The known key of which `key` is probably a misspelling.
pub(super) fn nearest<'a>(key: &str, known: &[&'a str]) -> Option<&'a str> {
    let distances = known.iter().map(|name| (strsim::damerau_levenshtein(key, name), *name));
    let near =
        distances.filter(|(edits, name)| *edits <= name.len().div_ceil(3).max(2) && *edits < name.len());
    near.min().map(|(_, name)| name)
}
