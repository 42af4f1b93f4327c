//! A workload that repeatedly replaces a function library. Like the scripts, its functions forward a command. They fail
//! if their code is older than the edition that the caller's proxy knew. Each change is sent to the meta group several
//! times.

use super::{World, scripts};
use crate::client::Via;
use crate::history::Request;
use crate::laws;
use ringfort_resp::commands;
use ringfort_session::functions::{examine, named};
use ringfort_wire::functions::{Action, Change};
use ringfort_wire::{ClusterMap, MetaAnswer, MetaChange};

/// The request number of all library changes, which identifies their answers.
pub(super) const FUNCTIONS: u64 = 1 << 42;

/// The error that a function returns if its code is too old.
pub(super) const OUTDATED: &str = "OUTDATED code";

#[derive(Debug, Default)]
pub(crate) struct Functions {
    /// Number of acknowledged changes. It is also the id and edition of the next one.
    pub(crate) changes: u64,
    /// For each change, the epoch of a map from before it.
    known_epochs: Vec<u64>,
    pub(crate) calls: u64,
}

impl World {
    /// Whether this run uses functions. All nodes must be in the meta group, because only its members follow the map in
    /// every run.
    pub(crate) fn has_functions(&self) -> bool {
        scripts::is_in(self.options.seed)
            && self.options.seed % 13 == 7
            && !self.options.is_upgrading
            && !self.options.changes_members()
            && self.map.meta.replicas.len() == self.nodes.len()
    }

    /// Sometimes returns an FCALL that performs the operation.
    pub(super) fn through_function(&mut self, client: usize, ask: &Request) -> Option<Vec<String>> {
        let (true, Via::Proxy(proxy)) = (self.has_functions(), self.clients[client].via) else { return None };
        if self.rng.one_in(5) {
            self.change_library();
        }
        let edition = edition(self.proxies[proxy].core.map()?).filter(|_| self.rng.one_in(2))?;
        let command = ask.commands(self.options.is_hot).remove(0);
        let name = if commands::lookup(command[0].as_bytes())?.is_write { "write" } else { "read" };
        let words = ["FCALL", name, "1", &ask.key().name(self.options.is_hot), &edition.to_string()]
            .map(str::to_owned);
        self.functions.calls += 1;
        Some([words.into(), command].concat())
    }

    /// Sends the next change to every node, or a late copy of an earlier one.
    fn change_library(&mut self) {
        let epoch = self.newest_map().epoch;
        self.functions.known_epochs.resize(self.functions.changes as usize + 1, epoch);
        let id = self.functions.changes.saturating_sub(self.rng.index(3) as u64);
        let code = format!(
            "#!lua name=lib
            local function pass(keys, args)
                if {id} < args[1] + 0 then return {{err = '{OUTDATED}'}} end
                return redis.call(unpack(args, 2))
            end
            redis.register_function('write', pass)
            redis.register_function{{function_name = 'read', description = '{id}', callback = pass, flags = {{'no-writes'}}}}"
        );
        let mut libraries = vec![named(code.as_bytes()).unwrap()];
        examine(&mut libraries).unwrap();
        let known_epoch = self.functions.known_epochs[id as usize];
        let change = Change { id, known_epoch, may_repeat: false, action: Action::Replace, libraries };
        let json = MetaChange::Functions(Box::new(change)).to_json();
        for node in 0..self.nodes.len() {
            let Some(core) = &mut self.nodes[node].workers[0].core else { continue };
            core.meta_write(FUNCTIONS, &json);
            self.want_turn(node, 0);
            self.want_flush(node, 0);
        }
    }

    /// Checks the answer to a library change, and gives its map to one proxy. As after a real meta request, that proxy
    /// is then ahead of most nodes.
    pub(super) fn library_changed(&mut self, answer: &MetaAnswer) -> Result<(), String> {
        let MetaAnswer::Done(json) = answer else { return Ok(()) };
        let map = ClusterMap::from_json(json).map_err(|error| error.to_string())?;
        let last = map.functions().receipts.iter().map(|receipt| receipt.id).max();
        laws::current_functions(edition(&map) == last).map_err(|v| v.to_string())?;
        self.functions.changes = self.functions.changes.max(last.map_or(0, |id| id + 1));
        let proxy = self.rng.index(self.proxies.len());
        self.update_proxy(proxy, map);
        Ok(())
    }
}

fn edition(map: &ClusterMap) -> Option<u64> {
    map.functions().find(b"read")?.description.as_ref()?.to_string().parse().ok()
}
