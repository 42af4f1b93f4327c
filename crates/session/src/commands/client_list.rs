//! CLIENT LIST, KILL and PAUSE, which concern the other connections of the process.

use crate::clients::{Clients, Kind, Record, WorkerClients};
use crate::connection::{Connection, Outcome, integer, text};
use crate::session::NAMES_MAX;
use crate::{Args, Host};
use ringfort_resp::ReplyWriter;
use std::collections::BTreeMap;

const SYNTAX: &str = "ERR syntax error";

impl Connection {
    /// `CLIENT LIST [TYPE kind] [ID id ...]`, for this port alone.
    pub(crate) fn list(&self, args: Args<'_>, out: &mut ReplyWriter<'_>) -> Outcome {
        text(out, &ListFilter::parse(args)?.lines(&self.clients, ""));
        Ok(())
    }

    /// `CLIENT KILL addr`, or `CLIENT KILL filter value ...`
    pub(crate) fn kill(&self, args: Args<'_>, host: &dyn Host, out: &mut ReplyWriter<'_>) -> Outcome {
        let is_old = args.len() == 3;
        let filter = if is_old {
            KillFilter { addr: Some(args.get(2)), skips_me: false, ..KillFilter::default() }
        } else {
            KillFilter::parse(args, host)?
        };
        let now_us = self.clients.now_us();
        let killed: Vec<_> = self
            .clients
            .all()
            .records()
            .into_iter()
            .filter(|record| filter.matches(record, self.id(), now_us))
            .collect();
        killed.iter().for_each(|record| self.clients.all().kill(record));
        match killed.len() {
            0 if is_old => return Err("ERR No such client".to_owned()),
            _ if is_old => out.ok(),
            count => out.integer(count as i64),
        }
        Ok(())
    }

    /// `CLIENT PAUSE ms [WRITE | ALL]`
    pub(crate) fn pause(&self, args: Args<'_>, out: &mut ReplyWriter<'_>) -> Outcome {
        let is_all = match args.iter().nth(3) {
            None => true,
            Some(mode) if mode.eq_ignore_ascii_case(b"all") => true,
            Some(mode) if mode.eq_ignore_ascii_case(b"write") => false,
            Some(_) => return Err("ERR CLIENT PAUSE mode must be WRITE or ALL".to_owned()),
        };
        let ms = integer(args.get(2)).ok_or("ERR timeout is not an integer or out of range")?;
        let ms = u64::try_from(ms).map_err(|_| "ERR timeout is negative")?;
        let now_us = self.clients.now_us();
        self.clients.all().pause().begin(now_us, now_us.saturating_add(ms.saturating_mul(1000)), is_all);
        out.ok();
        Ok(())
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
            let others: BTreeMap<_, _> = others.map(|line| (field(line, "id="), line)).collect();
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
#[derive(Debug)]
struct KillFilter<'a> {
    id: Option<u64>,
    addr: Option<&'a [u8]>,
    laddr: Option<&'a [u8]>,
    kind: Option<Kind>,
    user: Option<&'a [u8]>,
    /// MAXAGE: only connections at least this many seconds old match.
    max_age_s: Option<u64>,
    skips_me: bool,
}

impl Default for KillFilter<'_> {
    fn default() -> Self {
        Self { id: None, addr: None, laddr: None, kind: None, user: None, max_age_s: None, skips_me: true }
    }
}

impl<'a> KillFilter<'a> {
    fn parse(args: Args<'a>, host: &dyn Host) -> Result<Self, String> {
        let mut filter = Self::default();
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
                filter.addr = Some(value);
            } else if is("laddr") {
                filter.laddr = Some(value);
            } else if is("user") {
                if host.map().and_then(|map| super::acl::user_named(value, map)).is_none() {
                    return Err(format!("ERR No such user '{}'", String::from_utf8_lossy(value)));
                }
                filter.user = Some(value);
            } else if is("maxage") {
                let age = integer(value).and_then(|age| u64::try_from(age).ok()).filter(|&age| age > 0);
                filter.max_age_s = Some(age.ok_or("ERR maxage is not an integer or out of range")?);
            } else if is("skipme") && value.eq_ignore_ascii_case(b"yes") {
                filter.skips_me = true;
            } else if is("skipme") && value.eq_ignore_ascii_case(b"no") {
                filter.skips_me = false;
            } else {
                return Err(SYNTAX.to_owned());
            }
            i += 2;
        }
        Ok(filter)
    }

    fn matches(&self, record: &Record, me: u64, now_us: u64) -> bool {
        let Self { id, addr, laddr, kind, user, max_age_s, skips_me } = self;
        id.is_none_or(|id| record.id == id)
            && addr.is_none_or(|addr| record.address.peer.as_bytes() == addr)
            && laddr.is_none_or(|laddr| record.address.local.as_bytes() == laddr)
            && kind.is_none_or(|kind| kind == record.kind())
            && user.is_none_or(|user| record.admission.user_name().as_bytes() == user)
            && max_age_s.is_none_or(|age| record.age_s(now_us) >= age)
            && !(*skips_me && record.id == me)
    }
}
