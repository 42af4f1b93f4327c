//! Follows the source's function libraries. Unlike a database, the cluster's libraries are shared by all imports.
//!
//! # Invariants
//! - The source's FUNCTION DELETE and FLUSH remove only libraries that this import has added.
//! - Its FUNCTION LOAD and RESTORE change no library of others.
//! - At the cut-over, the cluster has each library of the source.

use std::collections::BTreeSet;

use ringfort_client::terminal::escape;
use ringfort_rdb::functions::dump;
use ringfort_wire::functions::Text;

use super::apply::{repeat, try_repeat};
use super::live::Live;
use crate::cli::access::client::Client;
use crate::cli::data::load::{Codes, codes_in};

/// The libraries of one import's source.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Libraries {
    codes: Codes,
    /// The names that the cluster did not have before this import.
    added: BTreeSet<Text>,
}

impl Libraries {
    /// Starts with the libraries of the copy, which were installed into a cluster that had those in `before`.
    pub(super) fn new(codes: Codes, before: &Codes) -> Self {
        Self { added: codes.keys().filter(|name| !before.contains_key(*name)).cloned().collect(), codes }
    }

    /// Learns what the cluster really has, after it or the folder has gone back. A second site has no libraries of others.
    ///
    /// # Errors
    /// The cluster fails or refuses.
    pub(super) fn refresh(&mut self, live: &Live<'_>, connection: &mut Client) -> anyhow::Result<()> {
        let mut present = fetch(live, connection)?;
        if live.is_second_site() {
            self.added = present.keys().cloned().collect();
        } else {
            present.retain(|name, _| self.codes.contains_key(name));
        }
        self.codes = present;
        self.save(live)
    }

    /// Applies a FUNCTION command of the stream.
    ///
    /// # Errors
    /// The cluster fails or refuses, or a library of others would change.
    pub(super) fn apply(
        &mut self,
        live: &Live<'_>,
        connection: &mut Client,
        args: &[Vec<u8>],
    ) -> anyhow::Result<()> {
        match self.after(args) {
            Ok(wanted) => self.replace(live, connection, wanted),
            Err(error) => live.skip(&format!("a change of its functions is refused: {error:#}")),
        }
    }

    /// Makes `wanted` the libraries of the source.
    ///
    /// # Errors
    /// See [`Libraries::apply`].
    pub(super) fn replace(
        &mut self,
        live: &Live<'_>,
        connection: &mut Client,
        wanted: Codes,
    ) -> anyhow::Result<()> {
        if wanted == self.codes {
            return Ok(());
        }
        let present = fetch(live, connection)?;
        // Delete first, because a new library may reuse the name of a function.
        for (name, code) in self.codes.extract_if(.., |name, _| !wanted.contains_key(name)) {
            if self.added.remove(&name) && present.get(&name) == Some(&code) {
                repeat(connection, &[b"FUNCTION", b"DELETE", &name])?;
            } else if present.contains_key(&name) {
                live.progress.warn(&format!(
                    "the source has deleted the function library '{name}', which stays because others have loaded it here"
                ));
            }
        }
        let changed: Codes =
            wanted.into_iter().filter(|(name, code)| self.codes.get(name) != Some(code)).collect();
        let is_alone = live.cluster.is_only_import()?;
        for (name, code) in &changed {
            let is_own = self.added.contains(name) || is_alone && self.codes.contains_key(name);
            if !is_own && present.get(name).is_some_and(|other| other != code) {
                return live.skip(&format!(
                    "it has loaded the function library '{name}', which others have here with other code"
                ));
            }
        }
        // After a restart, a library that is installed already would seem to be of others.
        self.added.extend(changed.keys().filter(|name| !present.contains_key(*name)).cloned());
        self.save(live)?;
        if let Err(error) = install(connection, &changed)? {
            self.added.retain(|name| self.codes.contains_key(name));
            return live
                .skip_refused(&format!("the cluster answers FUNCTION RESTORE: {}", escape(&error)), &error);
        }
        self.codes.extend(changed);
        self.save(live)
    }

    /// Keeps the libraries in the folder of `--state`, if there is one.
    pub(super) fn save(&self, live: &Live<'_>) -> anyhow::Result<()> {
        live.state.map_or(Ok(()), |state| state.save_libraries(self))
    }

    /// Installs the libraries again that others have deleted from the cluster.
    ///
    /// # Errors
    /// The cluster fails or refuses, or has other code under the name of a library.
    pub(super) fn restore_missing(&self, live: &Live<'_>, connection: &mut Client) -> anyhow::Result<()> {
        if self.codes.is_empty() {
            return Ok(());
        }
        let mut missing = self.codes.clone();
        for (name, code) in fetch(live, connection)? {
            anyhow::ensure!(
                missing.remove(&name).is_none_or(|own| own == code),
                "another import or a client has changed the function library '{name}', so it differs from the source's"
            );
        }
        install(connection, &missing)?
            .map_err(|error| anyhow::anyhow!("cannot load the functions: {}", escape(&error)))
    }

    /// The source's libraries after it has executed a FUNCTION command.
    fn after(&self, args: &[Vec<u8>]) -> anyhow::Result<Codes> {
        let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let mut codes = self.codes.clone();
        match args {
            [_, action, ..] if is(action, "flush") => codes.clear(),
            [_, action, name] if is(action, "delete") => drop(codes.remove(&Text::from(&name[..]))),
            [_, action, .., code] if is(action, "load") => codes.extend(codes_in(&dump([&code[..]]))?),
            [_, _, payload, policy] if is(policy, "flush") => codes = codes_in(payload)?,
            [_, _, payload, ..] => codes.extend(codes_in(payload)?),
            _ => anyhow::bail!("the command is malformed"),
        }
        Ok(codes)
    }
}

/// Returns the cluster's libraries.
fn fetch(live: &Live<'_>, connection: &mut Client) -> anyhow::Result<Codes> {
    live.cluster.update_map()?;
    codes_in(repeat(connection, &[b"FUNCTION", b"DUMP"])?.as_bytes().unwrap_or_default())
}

/// Adds or replaces libraries. Returns the text of a refusal.
fn install(connection: &mut Client, codes: &Codes) -> anyhow::Result<Result<(), String>> {
    if codes.is_empty() {
        return Ok(Ok(()));
    }
    let payload = dump(codes.values().map(|code| &code[..]));
    Ok(try_repeat(connection, &[b"FUNCTION", b"RESTORE", &payload, b"REPLACE"])?.map(drop))
}
