//! Installs the function libraries of the checked files, which share their names with those of the whole cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_rdb::functions::{dump, restore};
use ringfort_ring::PartitionId;
use ringfort_session::functions::named;
use ringfort_toolkit::status::fetch_status;
use ringfort_wire::functions::{FUNCTIONS_MAX, LIBRARIES_BYTES_MAX, Text};

use super::commands::Batch;
use super::leaders::Connections;
use super::{Loader, Plan, Scope};

/// The code of each function library, by its name.
pub(crate) type Codes = BTreeMap<Text, Text>;

impl Plan {
    /// The libraries of the checked files.
    pub(crate) fn codes(&self) -> Codes {
        self.survey.libraries.iter().map(|library| (library.name.clone(), library.code.clone())).collect()
    }
}

impl Loader<'_> {
    /// Installs the functions of files that go into `databases`. Returns the libraries that the cluster had before, or none
    /// if there is nothing to add to them. `scope` is what `--replace` deletes.
    ///
    /// # Errors
    /// The functions conflict with those of the cluster, or the cluster fails for long.
    pub(crate) fn install_functions(
        &self,
        plan: &Plan,
        databases: &BTreeSet<u8>,
        scope: Scope,
    ) -> anyhow::Result<Codes> {
        let is_flushed = self.options.replace && scope == Scope::Cluster;
        let codes = plan.codes();
        if codes.is_empty() && !is_flushed {
            return Ok(Codes::new());
        }
        let before = if is_flushed { Codes::new() } else { codes_in(&self.call(&[b"FUNCTION", b"DUMP"])?)? };
        let changed = codes.iter().filter(|(name, code)| before.get(*name) != Some(code));
        // APPEND fails if another client has taken a name since the dump.
        let mut policy = if is_flushed { "FLUSH" } else { "APPEND" };
        for (name, _) in changed.clone().filter(|(name, _)| before.contains_key(*name)) {
            anyhow::ensure!(self.options.replace_functions, other_code(name));
            anyhow::ensure!(
                fetch_status(self.target)?.following.iter().all(|database| databases.contains(database)),
                "the cluster has other code for the function library '{name}', which may be that of another import: rename \
                 the library, or remove the cluster's by FUNCTION DELETE"
            );
            self.progress.warn(&format!("the cluster's function library '{name}' is replaced by other code"));
            policy = "REPLACE";
        }
        let payload = dump(changed.map(|(_, code)| &code[..]));
        self.call(&[b"FUNCTION", b"RESTORE", &payload, policy.as_bytes()])?;
        Ok(before)
    }

    /// Installs each library whose name and functions are new to the cluster. Returns their number.
    pub(super) fn add_missing_functions(&self, plan: &Plan) -> anyhow::Result<u64> {
        let mut connections = Connections::new(self.leaders.clone());
        let mut added = 0;
        for (name, code) in plan.codes() {
            let mut batch = Batch { accepted_error: Some(super::missing::NAME_TAKEN), ..Batch::default() };
            batch.push(&[b"FUNCTION", b"RESTORE", &dump([&code[..]]), b"APPEND"]);
            let replies = connections.run(PartitionId(0), &batch);
            let replies = replies.context("cannot load the functions, so no key was changed")?;
            let Some(error) = replies.first().and_then(|reply| reply.as_error()) else {
                added += 1;
                continue;
            };
            let text = format!(
                "skipped the function library '{name}': {}",
                escape(error.trim_start_matches("ERR "))
            );
            self.progress.say("skipped_library", &text, serde_json::json!({ "name": name.to_string() }));
        }
        Ok(added)
    }

    /// Sends a FUNCTION command to any node, and returns the bytes of its reply.
    fn call(&self, command: &[&[u8]]) -> anyhow::Result<Vec<u8>> {
        let mut batch = Batch::default();
        batch.push(command);
        let replies = Connections::new(self.leaders.clone()).run(PartitionId(0), &batch);
        let replies = replies.context("cannot load the functions, so no key was changed")?;
        Ok(replies.first().and_then(|reply| reply.as_bytes()).unwrap_or_default().to_vec())
    }
}

/// The refusal to replace a library that other applications may use.
pub(crate) fn other_code(name: &Text) -> String {
    format!(
        "the cluster has other code for the function library '{name}', which all its databases share: rename one of the \
         two, or add --replace-functions"
    )
}

/// Parses a payload of FUNCTION DUMP.
///
/// # Errors
/// The payload is invalid or exceeds the limits of functions, or a library has no valid name.
pub(crate) fn codes_in(payload: &[u8]) -> anyhow::Result<Codes> {
    let codes = restore(payload, FUNCTIONS_MAX, LIBRARIES_BYTES_MAX).context("cannot read the functions")?;
    let entry = |code: &Vec<u8>| match named(code) {
        Ok(library) => Ok((library.name, library.code)),
        Err(error) => Err(anyhow::Error::msg(escape(&error))),
    };
    codes.iter().map(entry).collect()
}
