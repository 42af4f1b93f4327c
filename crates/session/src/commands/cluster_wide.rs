//! The commands that send a [cluster query](crate::cluster_queries): RINGFORT TOP and DISCONNECT, CLIENT PAUSE and
//! UNPAUSE, and on a proxy RINGFORT BIGKEYS and CLIENT LIST and KILL.

use super::client_list::{KillFilter, ListFilter, PauseRequest};
use crate::cluster_queries::{Query, QueryOutcome, Waiter};
use crate::connection::{Connection, text};
use crate::events::{Event, EventKind, Sender, shortened};
use crate::{Args, Host, Mode, Session, Ticket};
use ringfort_resp::{CommandSpec, ReplyWriter};
use std::sync::{Arc, OnceLock};

/// The command for whose answers a session waits.
#[derive(Debug)]
pub(crate) struct AwaitedQuery {
    ticket: Ticket,
    reply: ReplyForm,
    outcome: Arc<OnceLock<QueryOutcome>>,
}

#[derive(Debug)]
enum ReplyForm {
    Json,
    Lines(ListFilter),
    /// The sum of this port's count and that of the others.
    Count(usize),
    /// The reply of CLIENT KILL, with this port's count. The client that asks is closed only after it.
    Killed {
        filter: KillFilter,
        own: usize,
        is_asker_among: bool,
    },
    Ok,
}

/// The error of a RINGFORT TOP or DISCONNECT that has sent no query.
pub(crate) fn refusal(args: Args<'_>, host: &dyn Host) -> String {
    match (host.map(), args.iter().nth(2)) {
        (Some(map), Some(user)) if super::acl::user_named(user, map).is_none() => {
            format!("ERR No such user '{:.128}'", String::from_utf8_lossy(user))
        }
        _ => "LOADING Ringfort is starting".to_owned(),
    }
}

impl Connection {
    /// Whether a command is a CLIENT KILL, PAUSE or UNPAUSE that concerns other ports too.
    pub(crate) fn controls_other_ports(&self, mode: Mode, spec: &CommandSpec, host: &dyn Host) -> bool {
        let clients = self.clients.all();
        (matches!(spec.name, "client|pause" | "client|unpause")
            || spec.name == "client|kill" && mode == Mode::Proxy)
            && clients.standalone.get().is_none()
            && clients.cluster_queries().port_id().is_some()
            && host.map().is_some()
    }
}

impl Session {
    /// Sends the query of the command at `start`. Returns `false` if the connection must execute the command by itself.
    pub(crate) fn begin_cluster_query(
        &mut self,
        spec: &'static CommandSpec,
        start: usize,
        host: &dyn Host,
    ) -> bool {
        let Some((query, reply)) = self.prepare_cluster_query(spec, start, host) else { return false };
        let ticket = self.expect(spec, start);
        if let Query::Disconnect(user) = &query {
            let client = Sender { arguments: shortened(user), ..Sender::default() };
            let event = Event::new(EventKind::Clients, "RINGFORT DISCONNECT", self.asked_ms(ticket));
            self.audit(ticket, Some(Event { client: Some(client), ..event }));
        }
        let outcome = Arc::default();
        let rights = self.connection.rights.clone();
        let waiter = Waiter { query, client: self.id(), rights, outcome: Arc::clone(&outcome) };
        if self.connection.clients.all().cluster_queries().push(waiter) {
            // A later command could change the protocol, or this client's own line of the list.
            self.awaited.begin(ticket);
            self.cluster_query = Some(Box::new(AwaitedQuery { ticket, reply, outcome }));
        } else {
            self.answer_error(ticket, "TRYAGAIN too many commands are waiting for the other processes");
        }
        true
    }

    /// Chooses the query for the other ports. A command that acts on clients does so on this port here.
    fn prepare_cluster_query(
        &self,
        spec: &CommandSpec,
        start: usize,
        host: &dyn Host,
    ) -> Option<(Query, ReplyForm)> {
        let clients = self.connection.clients.all();
        // Both are missing while the process starts.
        clients.cluster_queries().port_id()?;
        host.map()?;
        let args = self.input.args(start, 0);
        let now_us = self.connection.clients.now_us();
        let is_for_all = self.connection.controls_other_ports(self.mode, spec, host);
        match spec.name {
            "client|kill" if is_for_all => {
                let filter = KillFilter::parse(args, self.id(), host)
                    .ok()
                    .filter(|filter| !filter.is_local(clients))?;
                let (own, is_asker_among) = filter.kill_others(clients, now_us);
                Some((Query::Kill(filter.clone()), ReplyForm::Killed { filter, own, is_asker_among }))
            }
            "client|pause" if is_for_all => {
                let pause = PauseRequest::parse(args).ok()?;
                pause.begin(clients, now_us);
                Some((Query::Pause(pause), ReplyForm::Ok))
            }
            "client|unpause" if is_for_all => {
                clients.unpause();
                Some((Query::Unpause, ReplyForm::Ok))
            }
            "client|list" if self.mode == Mode::Proxy && clients.standalone.get().is_none() => {
                let filter = ListFilter::parse(args).ok().filter(|filter| !filter.is_local(clients))?;
                Some((Query::ClientList, ReplyForm::Lines(filter)))
            }
            "ringfort|bigkeys" if self.mode == Mode::Proxy => Some((Query::LargestKeys, ReplyForm::Json)),
            "ringfort|top" => Some((Query::Activity, ReplyForm::Json)),
            "ringfort|disconnect" => {
                let user = str::from_utf8(args.get(2)).ok()?;
                host.map()?.user(user)?;
                let count = clients.disconnect(user, Some(self.id()));
                Some((Query::Disconnect(user.to_owned()), ReplyForm::Count(count)))
            }
            _ => None,
        }
    }

    /// Call this after a signal. Returns whether it has answered a command, so that decoding may resume.
    pub(crate) fn finish_cluster_query(&mut self) -> bool {
        let outcome = self.cluster_query.as_ref().and_then(|query| query.outcome.get().cloned());
        let Some(outcome) = outcome else { return false };
        let Some(query) = self.cluster_query.take() else { return false };
        let mut reply = Vec::new();
        let out = &mut ReplyWriter::new(&mut reply, self.protocol());
        let is_killed = matches!(query.reply, ReplyForm::Killed { is_asker_among: true, .. });
        match (outcome, query.reply) {
            (Err(_), ReplyForm::Killed { filter, own, .. }) if filter.is_complete(own) => {
                filter.write_reply(own, out).unwrap_or_else(|error| out.error(&error))
            }
            (Err(error), _) => out.error(&error),
            (Ok(json), ReplyForm::Json) => out.bulk(json.as_bytes()),
            (Ok(others), ReplyForm::Lines(filter)) => {
                text(out, &filter.lines(&self.connection.clients, &others))
            }
            (Ok(others), ReplyForm::Count(own)) => out.integer(own as i64 + others.parse().unwrap_or(0)),
            (Ok(others), ReplyForm::Killed { filter, own, .. }) => filter
                .write_reply(own + others.parse().unwrap_or(0), out)
                .unwrap_or_else(|error| out.error(&error)),
            (Ok(_), ReplyForm::Ok) => out.ok(),
        }
        self.answer(query.ticket, &reply);
        if is_killed {
            self.close();
        }
        true
    }
}
