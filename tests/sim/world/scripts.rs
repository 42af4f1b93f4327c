//! Sends some client operations through a script that forwards the command, so their histories are checked like all
//! others. The script's text changes every few seconds, so that bodies are loaded and fetched under faults.

use super::World;
use crate::client::{Via, classify_reply};
use crate::history::{Key, Outcome, Request};
use crate::laws;
use crate::options::{SECOND, has_memory_limit};
use ringfort_lua::Sha;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::{Value, commands, write_command};

/// The setting `script-units`.
pub(crate) const UNITS: u64 = 120_000;

/// Time for which one version of the script's text is used.
const TEXT_US: u64 = 4 * SECOND;

/// Whether a seed uses scripts. Two in thirteen do, except under a memory limit.
pub(crate) fn is_in(seed: u64) -> bool {
    matches!(seed % 13, 7 | 9) && !has_memory_limit(seed)
}

#[derive(Debug, Clone, Copy)]
enum Sent {
    /// On success, this version of the text is cached for the key's partition, or for all partitions if `None`.
    Keeps(u64, Option<Key>),
    /// An EVALSHA, with whether the script was known to be cached for its key.
    Named(bool),
    /// An endless script, with the number of elections before it was sent.
    Endless(u64),
}

#[derive(Debug, Default)]
pub(crate) struct Scripts {
    /// Scripts in flight, by client and send time.
    sent: OrderedMap<(usize, u64), Sent>,
    kept: OrderedSet<(u64, Option<Key>)>,
    /// EVALSHAs that succeeded.
    pub(crate) named_runs: u64,
    /// When a client should send an endless script. `endless` then records how long it ran, and the elections
    /// meanwhile.
    pub(crate) endless_at: Option<u64>,
    pub(crate) endless: Option<(u64, u64)>,
    /// The last time at which a replica had a script past `busy-reply-threshold`.
    pub(super) overdue_us: Option<u64>,
}

impl World {
    /// Returns the request and the bytes to send for an operation: unchanged, or sometimes wrapped in a script.
    pub(super) fn through_script(
        &mut self,
        client: usize,
        ask: Request,
        bytes: Vec<u8>,
    ) -> (Request, Vec<u8>) {
        let is_single = matches!(
            ask,
            Request::Get(_)
                | Request::GetOwn(..)
                | Request::Set(..)
                | Request::Incr(_)
                | Request::Append(..)
                | Request::Mixed(..)
        ) && ask.key().database() == 0;
        if !is_in(self.options.seed) || self.is_healed || !is_single || !self.rng.one_in(3) {
            return (ask, bytes);
        }
        let (text, key) = (self.now / TEXT_US, ask.key());
        let body = format!("for i = 1, ARGV[1] + 0 do end return redis.call(unpack(ARGV, 2)) -- {text}");
        let is_proxy = self.clients[client].via != Via::Nodes;
        let unjudged = |name| Request::Churn(name, Key::Churn(0), Vec::new());
        let (ask, words, sent) = if self
            .scripts
            .endless_at
            .take_if(|at| is_proxy && *at <= self.now)
            .is_some()
        {
            let words = ["EVAL", "while true do end", "1", &key.name(self.options.is_hot)];
            (
                unjudged("EVAL"),
                words.map(str::to_owned).into(),
                Some(Sent::Endless(self.invariants.elections)),
            )
        } else if let Some(words) = self.through_function(client, &ask) {
            (ask, words, None)
        } else if is_proxy && text % 2 == 0 && self.rng.one_in(10) {
            (unjudged("SCRIPT"), vec!["SCRIPT".into(), "LOAD".into(), body], Some(Sent::Keeps(text, None)))
        } else {
            let (words, sent) = self.wrap(&ask, text, body, is_proxy);
            // A follower's script cache may be as stale as its keys.
            (
                ask,
                words,
                if self.clients[client].is_readonly { sent.map(|_| Sent::Named(false)) } else { sent },
            )
        };
        self.scripts.sent.extend(sent.map(|sent| ((client, self.now), sent)));
        self.line(|| format!("client {client}: by {words:?}"));
        let mut bytes = Vec::new();
        write_command(&words, &mut bytes);
        (ask, bytes)
    }

    fn wrap(
        &mut self,
        ask: &Request,
        text: u64,
        body: String,
        is_proxy: bool,
    ) -> (Vec<String>, Option<Sent>) {
        let command = ask.commands(self.options.is_hot).remove(0);
        let is_read = !commands::lookup(command[0].as_bytes()).unwrap().is_write;
        let key = Some(ask.key()).filter(|_| is_read || !is_proxy || !self.rng.one_in(5));
        let (name, script, sent) = if self.rng.one_in(3) {
            ("EVAL", body, (!is_read).then(|| Sent::Keeps(text, Some(ask.key()))))
        } else {
            let is_kept = [key, None].iter().any(|key| self.scripts.kept.contains(&(text, *key)));
            ("EVALSHA", Sha::of(body.as_bytes()).to_string(), Some(Sent::Named(is_kept)))
        };
        let mut words =
            vec![format!("{name}{}", if is_read { "_RO" } else { "" }), script, key.iter().len().to_string()];
        words.extend(key.map(|key| key.name(self.options.is_hot)));
        words.push(if self.rng.one_in(8) { 18 * self.options.limits.turn_steps } else { 0 }.to_string());
        ([words, command].concat(), sent)
    }

    /// Checks the reply to a script and returns its outcome, or `None` if it should be classified like the wrapped
    /// command's.
    pub(super) fn classify_script_reply(
        &mut self,
        client: usize,
        invoke: u64,
        reply: &Value,
    ) -> Result<Option<Outcome>, String> {
        let error = reply.as_error().unwrap_or_default();
        laws::current_functions(error != super::functions::OUTDATED).map_err(|v| v.to_string())?;
        match self.scripts.sent.remove(&(client, invoke)) {
            Some(Sent::Named(is_kept)) if error.starts_with("NOSCRIPT") => {
                laws::kept_scripts(is_kept).map_err(|v| v.to_string())?;
                return Ok(Some(Outcome::Failed));
            }
            Some(Sent::Endless(before)) if error.contains("exceeded its budget") => {
                self.scripts.endless = Some((self.now - invoke, self.invariants.elections - before));
                return Ok(Some(Outcome::Failed));
            }
            Some(Sent::Named(_)) if error.is_empty() => self.scripts.named_runs += 1,
            Some(Sent::Keeps(text, key)) if matches!(classify_reply(reply)?, Outcome::Done(_)) => {
                self.scripts.kept.insert((text, key));
            }
            _ => {}
        }
        Ok(None)
    }
}
