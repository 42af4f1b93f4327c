//! Reads the servers and the routing of one pool from twemproxy's config file.

use std::fs::File;
use std::io::Read;
use std::num::NonZeroU32;
use std::path::Path;

use anyhow::Context as _;
use encoding_rs_io::DecodeReaderBytes;
use ringfort_client::Url;
use ringfort_client::terminal::escape;
use ringfort_cluster::config::reason;
use yaml_rust2::parser::{Event, MarkedEventReceiver, Parser};
use yaml_rust2::scanner::{Marker, TScalarStyle};
use yaml_rust2::{Yaml, YamlLoader};

use super::Twemproxy;
use super::hash::Hash;
use super::routing::{Distribution, Routing, Shard};

/// A file of a thousand pools with a hundred servers each is smaller.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Most lines of `servers`. With ketama, each takes 2.5 KiB.
const SHARDS_MAX: usize = 1 << 14;

/// Loads YAML as twemproxy does: without aliases, and with each scalar as a text, so that the password `007` stays that.
#[derive(Default)]
struct TextLoader(YamlLoader);

impl MarkedEventReceiver for TextLoader {
    fn on_event(&mut self, event: Event, mark: Marker) {
        let event = match event {
            Event::Scalar(text, ..) => Event::Scalar(text, TScalarStyle::SingleQuoted, 0, None),
            Event::Alias(_) => Event::Alias(0),
            other => other,
        };
        self.0.on_event(event, mark);
    }
}

/// Returns a URL for each server of the pool `name`, or of the file's only pool of Redis servers, and their twemproxy.
///
/// # Errors
/// The file is unreadable or invalid, or has no such pool.
pub(super) fn read(path: &Path, name: Option<&str>) -> anyhow::Result<(Vec<Url>, Twemproxy)> {
    let file = File::open(path).map_err(|error| anyhow::Error::msg(reason(&error)));
    file.and_then(|file| parse(file, name)).with_context(|| path.display().to_string())
}

fn parse(file: impl Read, name: Option<&str>) -> anyhow::Result<(Vec<Url>, Twemproxy)> {
    let mut bytes = Vec::new();
    let read = DecodeReaderBytes::new(file).take(FILE_BYTES_MAX).read_to_end(&mut bytes);
    let len = read.map_err(|error| anyhow::Error::msg(reason(&error)))?;
    anyhow::ensure!((len as u64) < FILE_BYTES_MAX, "it is too large for a config file of twemproxy");
    let mut loader = TextLoader::default();
    Parser::new(String::from_utf8_lossy(&bytes).chars()).load(&mut loader, true)?;
    let [Yaml::Hash(pools)] = loader.0.documents() else {
        anyhow::bail!("it is no config file of twemproxy, or repeats a key")
    };
    let pools = pools.iter().filter_map(|(name, pool)| Some((name.as_str()?, pool)));
    let (name, pool) = choose(&pools.collect::<Vec<_>>(), name)?;
    parse_pool(pool).with_context(|| format!("the pool {}", escape(name)))
}

fn choose<'a>(pools: &[(&'a str, &'a Yaml)], wanted: Option<&str>) -> anyhow::Result<(&'a str, &'a Yaml)> {
    let of_redis: Vec<_> = pools.iter().filter(|(_, pool)| is_redis(pool)).collect();
    let names = escape(&of_redis.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", "));
    match (wanted, &of_redis[..]) {
        (_, []) => anyhow::bail!("no pool has `redis: true`, and servers of memcached cannot be read"),
        (None, [only]) => Ok(**only),
        (None, _) => anyhow::bail!("it has several pools: choose one of {names} by --pool"),
        (Some(wanted), _) => {
            pools.iter().copied().find(|(name, _)| *name == wanted).with_context(|| {
                format!("it has no pool {}: choose one of {names} by --pool", escape(wanted))
            })
        }
    }
}

fn is_redis(pool: &Yaml) -> bool {
    pool["redis"].as_str() == Some("true")
}

fn parse_pool(pool: &Yaml) -> anyhow::Result<(Vec<Url>, Twemproxy)> {
    anyhow::ensure!(is_redis(pool), "it lacks `redis: true`, and servers of memcached cannot be read");
    let database = match &pool["redis_db"] {
        Yaml::BadValue => 0,
        value => value.as_str().and_then(|text| text.parse().ok()).context("its redis_db is no number")?,
    };
    let password = pool["redis_auth"].as_str().filter(|text| !text.is_empty());
    let servers = pool["servers"].as_vec().filter(|all| !all.is_empty()).context("it lists no servers")?;
    anyhow::ensure!(servers.len() <= SHARDS_MAX, "it lists over {SHARDS_MAX} servers");
    let (mut urls, mut shards) = (Vec::<Url>::new(), Vec::new());
    for line in servers.iter().map(|line| line.as_str().unwrap_or_default()) {
        let (address, weight, name) = parse_server(line).with_context(|| {
            format!("the server '{}' does not have the form HOST:PORT:WEIGHT [NAME]", escape(line))
        })?;
        let server = urls.iter().position(|url| url.address == address).unwrap_or_else(|| {
            let password = password.map(Vec::from);
            urls.push(Url { address, password, database: Some(database), ..Url::default() });
            urls.len() - 1
        });
        shards.push(Shard { name: name.to_owned(), weight: weight.get(), server });
    }
    // The path of a Unix socket may be followed by its permissions.
    let address = pool["listen"].as_str().and_then(|listen| parse_address(listen.split(' ').next()?));
    Ok((urls, Twemproxy { address, routing: routing_of(pool, shards)? }))
}

fn routing_of(pool: &Yaml, shards: Vec<Shard>) -> anyhow::Result<Routing> {
    let hash = pool["hash"].as_str().unwrap_or("fnv1a_64");
    let hash = Hash::named(hash).with_context(|| format!("its hash '{}' is unknown", escape(hash)))?;
    let tag = pool["hash_tag"].as_str().map(|tag| <[u8; 2]>::try_from(tag.as_bytes()));
    let tag = tag.transpose().ok().context("its hash_tag does not have two characters")?;
    let distribution = match pool["distribution"].as_str().unwrap_or("ketama") {
        "ketama" => Distribution::Ketama,
        "modula" => Distribution::Modula,
        "random" if shards.iter().all(|shard| shard.server == 0) => Distribution::Modula,
        "random" => anyhow::bail!(
            "with `distribution: random`, twemproxy shows a key only by chance: to take all keys, name the URLs of the \
             servers instead of this file"
        ),
        other => anyhow::bail!("its distribution '{}' is unknown", escape(other)),
    };
    Ok(Routing::new(hash, tag, distribution, shards))
}

/// Returns the address, the weight and the name of a server that is written as `ADDRESS:WEIGHT [NAME]`.
fn parse_server(line: &str) -> Option<(String, NonZeroU32, &str)> {
    let (server, name) = line.rsplit_once(' ').unwrap_or((line, ""));
    let (address, weight) = server.rsplit_once(':')?;
    let name = match name {
        // The default name is `HOST:PORT`, where a path has an empty port, and that of memcached is left out.
        "" if address.starts_with('/') => &server[..=address.len()],
        "" => address.strip_suffix(":11211").unwrap_or(address),
        name => name,
    };
    Some((parse_address(address)?, weight.parse().ok()?, name))
}

/// Takes the path of a Unix socket, or `HOST:PORT`, whose host may be an IPv6 address without brackets.
fn parse_address(text: &str) -> Option<String> {
    if text.starts_with('/') {
        return Some(text.to_owned()).filter(|path| !path.contains(char::is_control));
    }
    let (host, port) = text.rsplit_once(':')?;
    let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
    let url =
        if is_bare_ipv6 { format!("redis://[{host}]:{port}") } else { format!("redis://{host}:{port}") };
    Url::parse(&url).ok().map(|url| url.address)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "\
# Two pools
sessions:
  listen: /run/sessions.sock 0666
  hash_tag: \"{}\"
  redis: true
  redis_auth: 007 # digits
  redis_db: 3
  servers:
   - 10.0.0.1:6379:1 first
   - \"cache-2:6380:100\"
   - ::1:6381:1
   - 10.0.0.1:6379:1 again
   - /run/redis.sock:1
pages:
  servers: [10.0.0.3:11211:1]
";

    fn shown(file: &[u8], name: Option<&str>) -> String {
        let show = |url: &Url| {
            let password = String::from_utf8(url.password.clone().unwrap_or_default()).unwrap();
            format!("{password}@{}/{}", url.address, url.database.unwrap())
        };
        match parse(file, name) {
            Ok((urls, _)) => urls.iter().map(show).collect::<Vec<_>>().join(" "),
            Err(error) => format!("{error:#}"),
        }
    }

    #[test]
    fn a_pool_is_read_in_any_encoding() {
        let windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [FILE.as_bytes(), windows.as_bytes(), &utf16] {
            assert_eq!(
                shown(file, None),
                "007@10.0.0.1:6379/3 007@cache-2:6380/3 007@[::1]:6381/3 007@/run/redis.sock/3"
            );
        }
    }

    #[test]
    fn an_error_names_its_cause() {
        for (from, to, name, expected) in [
            ("pages:", "pages:\n  redis: true", None, "one of sessions, pages by --pool"),
            ("pages:", "pages:\n  redis: true", Some("pages"), "@10.0.0.3:11211/0"),
            ("", "", Some("pages"), "pages: it lacks `redis: true`"),
            ("", "", Some("carts"), "no pool carts"),
            ("redis: true", "redis: false", None, "no pool has `redis: true`"),
            ("redis_db: 3", "redis_db: x", None, "redis_db is no number"),
            ("redis_db: 3", "hash: sha1", None, "its hash 'sha1' is unknown"),
            ("redis_db: 3", "distribution: random", None, "shows a key only by chance"),
            ("{}", "{", None, "hash_tag does not have two characters"),
            ("10.0.0.1:6379:1", "10.0.0.1:6379", None, "'10.0.0.1:6379 first' does not have the form"),
            ("pages:", "sessions:", None, "repeats a key"),
            ("11211:1]", "11211:1", None, "line 16"),
        ] {
            let text = shown(FILE.replace(from, to).as_bytes(), name);
            assert!(text.contains(expected) && !text.contains("007"), "{text}");
        }
    }
}
