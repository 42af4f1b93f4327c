//! Follows the source's function libraries. Unlike a database, the cluster's libraries are shared by all imports.
//!
//! # Invariants
//! - The source's FUNCTION DELETE and FLUSH remove only libraries that this import has added.
//! - Its FUNCTION LOAD and RESTORE replace only those too, and only while the cluster has the code that this import gave
//!   them. Any other needs `--replace-functions`.
//! - At the cut-over, the cluster has each library of the source.

use ringfort_client::terminal::escape;
use ringfort_ordered::OrderedSet;
use ringfort_rdb::functions::dump;
use ringfort_toolkit::access::client::Client;
use ringfort_wire::functions::Text;

use super::apply::{is_final, repeat, try_repeat};
use super::live::Live;
use crate::load::{Codes, codes_in, other_code};

/// The libraries of one import's source.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Libraries {
    codes: Codes,
    /// The names that the cluster did not have before this import, and those whose code it has replaced.
    added: OrderedSet<Text>,
}

impl Libraries {
    /// Starts with the libraries of the copy, which were installed into a cluster that had those in `before`.
    ///
    /// # Errors
    /// The folder of `--state` cannot be written.
    pub(super) fn start(&mut self, live: &Live<'_>, codes: Codes, before: &Codes) -> anyhow::Result<()> {
        // An earlier process with the same folder may have added some already.
        self.added.retain(|name| codes.contains_key(name));
        self.added.extend(differing(&codes, before).into_keys());
        self.codes = codes;
        self.save(live)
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

    /// Applies a FUNCTION command from the stream of the primary with the index `server`.
    ///
    /// # Errors
    /// The cluster fails or refuses, or a library of others would change.
    pub(super) fn apply(
        &mut self,
        live: &Live<'_>,
        connection: &mut Client,
        server: usize,
        args: &[Vec<u8>],
    ) -> anyhow::Result<()> {
        let wanted = match &live.pool {
            Some(pool) => pool.change_libraries(server, |codes| after(codes, args)),
            None => after(&self.codes, args),
        };
        match wanted {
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
        let changed = differing(&differing(&wanted, &self.codes), &present);
        // APPEND fails if another client has taken a name since the dump.
        let mut policy = "APPEND";
        for name in changed.keys().filter(|name| present.contains_key(*name)) {
            let is_own = (self.added.contains(name) || live.is_second_site())
                && present.get(name) == self.codes.get(name);
            anyhow::ensure!(is_own || live.args.load.replace_functions, other_code(name));
            policy = "REPLACE";
        }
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
        // After a restart, a library that is installed already would seem to be of others.
        let added_before = self.added.clone();
        self.added.extend(changed.keys().cloned());
        self.save(live)?;
        if let Some(error) = install(connection, &changed, policy)? {
            self.added = added_before;
            self.save(live)?;
            let why = format!("the cluster answers FUNCTION RESTORE: {}", escape(&error));
            anyhow::ensure!(!is_final(&error), why);
            return live.skip(&why);
        }
        self.codes = wanted;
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
        let Some(error) = install(connection, &missing, "APPEND")? else { return Ok(()) };
        anyhow::bail!("cannot load the functions: {}", escape(&error))
    }
}

/// A server's libraries after it has executed a FUNCTION command.
fn after(before: &Codes, args: &[Vec<u8>]) -> anyhow::Result<Codes> {
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let mut codes = before.clone();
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

/// Returns those of `codes` that `others` lacks, or has with other code.
fn differing(codes: &Codes, others: &Codes) -> Codes {
    let mut codes = codes.clone();
    codes.retain(|name, code| others.get(name) != Some(code));
    codes
}

/// Returns the cluster's libraries.
fn fetch(live: &Live<'_>, connection: &mut Client) -> anyhow::Result<Codes> {
    live.cluster.update_map()?;
    codes_in(repeat(connection, &[b"FUNCTION", b"DUMP"])?.as_bytes().unwrap_or_default())
}

/// Installs libraries by FUNCTION RESTORE with a `policy`. Returns the text of a refusal.
fn install(connection: &mut Client, codes: &Codes, policy: &str) -> anyhow::Result<Option<String>> {
    if codes.is_empty() {
        return Ok(None);
    }
    let payload = dump(codes.values().map(|code| &code[..]));
    let reply = try_repeat(connection, &[&b"FUNCTION"[..], b"RESTORE", &payload, policy.as_bytes()])?;
    Ok(reply.as_error().map(str::to_owned))
}
