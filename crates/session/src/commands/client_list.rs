//! CLIENT LIST, KILL and PAUSE, as far as they concern the connections of one port. `cluster_wide.rs` asks the others.

use crate::clients::{Clients, Kind, Record, WorkerClients};
use crate::connection::{Connection, Outcome, SYNTAX, integer, text};
use crate::session::NAMES_MAX;
use crate::{Args, Host};
use ringfort_ordered::OrderedMap;
use ringfort_resp::ReplyWriter;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Most bytes of a filter's value that are compared. No address or user has a name that long.
const NAME_BYTES_MAX: usize = 4096;

impl Connection {
    /// `CLIENT LIST [TYPE kind] [ID id ...]`, for this port alone.
    pub(crate) fn list(&self, args: Args<'_>, out: &mut ReplyWriter<'_>) -> Outcome {
        text(out, &ListFilter::parse(args)?.lines(&self.clients, ""));
        Ok(())
    }

    /// `CLIENT KILL addr`, or `CLIENT KILL filter value ...`, for this port alone.
    pub(crate) fn kill(&self, args: Args<'_>, host: &dyn Host, out: &mut ReplyWriter<'_>) -> Outcome {
        let filter = KillFilter::parse(args, self.id(), host)?;
        filter.write_reply(filter.kill(self.clients.all(), self.clients.now_us()), out)
    }

    /// `CLIENT PAUSE ms [WRITE | ALL]`, for this port alone.
    pub(crate) fn pause(&self, args: Args<'_>, out: &mut ReplyWriter<'_>) -> Outcome {
        PauseRequest::parse(args)?.begin(self.clients.all(), self.clients.now_us());
        out.ok();
        Ok(())
    }
}

/// The arguments of CLIENT PAUSE.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseRequest {
    ms: u64,
    is_all: bool,
}

impl PauseRequest {
    pub(super) fn parse(args: Args<'_>) -> Result<Self, String> {
        let is_all = match args.iter().nth(3) {
            None => true,
            Some(mode) if mode.eq_ignore_ascii_case(b"all") => true,
            Some(mode) if mode.eq_ignore_ascii_case(b"write") => false,
            Some(_) => return Err("ERR CLIENT PAUSE mode must be WRITE or ALL".to_owned()),
        };
        let ms = integer(args.get(2)).ok_or("ERR timeout is not an integer or out of range")?;
        Ok(Self { ms: u64::try_from(ms).map_err(|_| "ERR timeout is negative")?, is_all })
    }

    /// Pauses the clients of one port. `now_us` is of its workers' clock.
    pub fn begin(self, clients: &Clients, now_us: u64) {
        clients.pause().begin(now_us, now_us.saturating_add(self.ms.saturating_mul(1000)), self.is_all);
    }
}

/// The connections that CLIENT LIST asks for.
#[derive(Debug)]
pub(super) enum ListFilter {
    All,
    Kind(Kind),
    Ids(Vec<u64>),
}

impl ListFilter {
    pub(super) fn parse(args: Args<'_>) -> Result<Self, String> {
        let Some(option) = args.iter().nth(2) else { return Ok(Self::All) };
        if option.eq_ignore_ascii_case(b"type") && args.len() == 4 {
            Kind::parse(args.get(3)).map(Self::Kind)
        } else if !option.eq_ignore_ascii_case(b"id") || args.len() == 3 {
            Err(SYNTAX.to_owned())
        } else if args.len() - 3 > NAMES_MAX {
            Err(format!("ERR at most {NAMES_MAX} ids at once"))
        } else {
            let ids: Option<_> = args.iter().skip(3).map(|id| integer(id).map(i64::cast_unsigned)).collect();
            Ok(Self::Ids(ids.ok_or("ERR Invalid client ID")?))
        }
    }

    /// Whether no connection of another proxy can match.
    pub(super) fn is_local(&self, clients: &Clients) -> bool {
        match self {
            Self::All => false,
            Self::Kind(kind) => *kind == Kind::Absent,
            Self::Ids(ids) => ids.iter().all(|id| clients.record(*id).is_some()),
        }
    }

    /// Returns the lines that match, of this port and among those of the `others`.
    pub(super) fn lines(&self, clients: &WorkerClients, others: &str) -> String {
        let (mut lines, others) = (String::new(), others.split_inclusive('\n'));
        if let Self::Ids(ids) = self {
            let others: OrderedMap<_, _> = others.map(|line| (field(line, "id="), line)).collect();
            for id in ids {
                match clients.all().record(*id) {
                    Some(record) => record.write_line(clients.now_us(), &mut lines),
                    None => lines.extend(others.get(id.to_string().as_str()).copied()),
                }
            }
            return lines;
        }
        let is_wanted = |kind| !matches!(self, Self::Kind(wanted) if *wanted != kind);
        for record in clients.all().records().iter().filter(|record| is_wanted(record.kind())) {
            record.write_line(clients.now_us(), &mut lines);
        }
        let kind_of =
            |line| if field(line, "flags=").contains('P') { Kind::Subscriber } else { Kind::Normal };
        lines.extend(others.filter(|&line| is_wanted(kind_of(line))));
        lines
    }
}

/// The value after `prefix` in a line of CLIENT LIST.
fn field<'a>(line: &'a str, prefix: &str) -> &'a str {
    line.split(' ').find_map(|pair| pair.strip_prefix(prefix)).unwrap_or_default()
}

/// The filters of CLIENT KILL. A connection must match all that are given.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KillFilter {
    id: Option<u64>,
    addr: Option<String>,
    laddr: Option<String>,
    kind: Option<Kind>,
    user: Option<String>,
    /// MAXAGE: only connections at least this many seconds old match.
    max_age_s: Option<u64>,
    /// The id of the client that asks. It also keeps two clients from sharing one query, and so one count.
    asker: u64,
    skips_asker: bool,
    /// Whether the command is `CLIENT KILL addr`, which answers no count.
    is_old_form: bool,
}

impl KillFilter {
    pub(super) fn parse(args: Args<'_>, asker: u64, host: &dyn Host) -> Result<Self, String> {
        let name = |value: &[u8]| {
            Some(String::from_utf8_lossy(&value[..value.len().min(NAME_BYTES_MAX)]).into_owned())
        };
        if args.len() == 3 {
            return Ok(Self { addr: name(args.get(2)), asker, is_old_form: true, ..Self::default() });
        }
        let mut filter = Self { asker, skips_asker: true, ..Self::default() };
        let mut i = 2;
        while i < args.len() {
            let option = args.get(i);
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            if i + 1 == args.len() {
                return Err(SYNTAX.to_owned());
            }
            let value = args.get(i + 1);
            if is("id") {
                let id = integer(value).and_then(|id| u64::try_from(id).ok()).filter(|&id| id > 0);
                filter.id = Some(id.ok_or("ERR client-id should be greater than 0")?);
            } else if is("type") {
                filter.kind = Some(Kind::parse(value)?);
            } else if is("addr") {
                filter.addr = name(value);
            } else if is("laddr") {
                filter.laddr = name(value);
            } else if is("user") {
                if host.map().and_then(|map| super::acl::user_named(value, map)).is_none() {
                    return Err(format!("ERR No such user '{}'", String::from_utf8_lossy(value)));
                }
                filter.user = name(value);
            } else if is("maxage") {
                let age = integer(value).and_then(|age| u64::try_from(age).ok()).filter(|&age| age > 0);
                filter.max_age_s = Some(age.ok_or("ERR maxage is not an integer or out of range")?);
            } else if is("skipme") && value.eq_ignore_ascii_case(b"yes") {
                filter.skips_asker = true;
            } else if is("skipme") && value.eq_ignore_ascii_case(b"no") {
                filter.skips_asker = false;
            } else {
                return Err(SYNTAX.to_owned());
            }
            i += 2;
        }
        Ok(filter)
    }

    /// Kills the connections of one port that match, and counts them. `now_us` is of its workers' clock.
    pub fn kill(&self, clients: &Clients, now_us: u64) -> usize {
        let records = self.matching(clients, now_us);
        records.iter().for_each(|record| clients.kill(record));
        records.len()
    }

    /// Like [`KillFilter::kill`], but spares the asker. Returns the count with the asker, and whether that matches.
    pub(super) fn kill_others(&self, clients: &Clients, now_us: u64) -> (usize, bool) {
        let is_asker_among = self.matching(clients, now_us).iter().any(|record| record.id == self.asker);
        let others = Self { skips_asker: true, ..self.clone() }.kill(clients, now_us);
        (others + usize::from(is_asker_among), is_asker_among)
    }

    /// Whether no connection of another proxy can match.
    pub(super) fn is_local(&self, clients: &Clients) -> bool {
        self.kind == Some(Kind::Absent) || self.id.is_some_and(|id| clients.record(id).is_some())
    }

    /// Whether `count` connections are all that can match.
    pub(crate) fn is_complete(&self, count: usize) -> bool {
        count > 0 && (self.id.is_some() || self.addr.is_some())
    }

    pub(super) fn write_reply(&self, count: usize, out: &mut ReplyWriter<'_>) -> Outcome {
        match count {
            0 if self.is_old_form => return Err("ERR No such client".to_owned()),
            _ if self.is_old_form => out.ok(),
            count => out.integer(count as i64),
        }
        Ok(())
    }

    fn matching(&self, clients: &Clients, now_us: u64) -> Vec<Arc<Record>> {
        let mut records = clients.records();
        records.retain(|record| {
            self.id.is_none_or(|id| record.id == id)
                && self.addr.as_ref().is_none_or(|addr| record.address.peer == *addr)
                && self.laddr.as_ref().is_none_or(|laddr| record.address.local == *laddr)
                && self.kind.is_none_or(|kind| kind == record.kind())
                && self.user.as_ref().is_none_or(|user| record.admission.user_name() == *user)
                && self.max_age_s.is_none_or(|age| record.age_s(now_us) >= age)
                && !(self.skips_asker && record.id == self.asker)
        });
        records
    }
}
