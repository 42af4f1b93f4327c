//! Installs the function libraries of the checked files, which share their names with those of the whole cluster.

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_rdb::functions::{dump, restore};
use ringfort_session::functions::named;
use ringfort_toolkit::status::fetch_status;
use ringfort_wire::functions::{FUNCTIONS_MAX, LIBRARIES_BYTES_MAX, Text};

use super::{Loader, Plan, Scope};

/// The code of each function library, by its name.
pub(crate) type Codes = OrderedMap<Text, Text>;

const FAILED: &str = "cannot load the functions, so no key was changed";

impl Plan {
    /// The libraries of the checked files.
    pub(crate) fn codes(&self) -> Codes {
        self.survey.libraries.iter().map(|library| (library.name.clone(), library.code.clone())).collect()
    }
}

impl Loader<'_> {
    /// Installs the functions of files that go into `databases`. Returns the libraries that the cluster had before, or none
    /// if there is nothing to add to them. `scope` is what `--replace` deletes. A check only looks for conflicts.
    ///
    /// # Errors
    /// The functions conflict with those of the cluster, or the cluster fails for long.
    pub(crate) fn install_functions(
        &self,
        plan: &Plan,
        databases: &OrderedSet<u8>,
        scope: Scope,
    ) -> anyhow::Result<Codes> {
        let is_flushed = self.options.replace && scope == Scope::Cluster;
        let codes = plan.codes();
        if codes.is_empty() && !is_flushed {
            return Ok(Codes::new());
        }
        let before = if is_flushed {
            Codes::new()
        } else {
            let dump = self.call(&[b"FUNCTION", b"DUMP"], None).context(FAILED)?;
            codes_in(dump.as_bytes().unwrap_or_default())?
        };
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
            let verb = if self.options.is_check { "would be" } else { "is" };
            self.progress
                .warn(&format!("the cluster's function library '{name}' {verb} replaced by other code"));
            policy = "REPLACE";
        }
        if !self.options.is_check {
            let payload = dump(changed.map(|(_, code)| &code[..]));
            self.call(&[b"FUNCTION", b"RESTORE", &payload, policy.as_bytes()], None).context(FAILED)?;
        }
        Ok(before)
    }

    /// Installs each library whose name and functions are new to the cluster. Returns their number.
    pub(super) fn add_missing_functions(&self, plan: &Plan) -> anyhow::Result<u64> {
        let mut added = 0;
        for (name, code) in plan.codes() {
            let command: [&[u8]; 4] = [b"FUNCTION", b"RESTORE", &dump([&code[..]]), b"APPEND"];
            let reply = self.call(&command, Some(super::missing::NAME_TAKEN)).context(FAILED)?;
            let Some(error) = reply.as_error() else {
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
