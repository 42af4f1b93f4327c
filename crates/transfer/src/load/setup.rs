//! Lists the settings and users of a backup or a server that differ from the cluster's, and takes them over on request.
//!
//! The order matters:
//!
//! 1. The settings of memory precede the keys, so that these fit and get their encodings.
//! 2. The other settings follow the keys, since they could limit the load or publish an event for each key.
//! 3. The users may change the password with which all that is written.
//! 4. Protected mode comes last: what it does depends on whether there is a password.

use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_cluster::config::settings::SettingValues;
use ringfort_toolkit::access::client::{CHANGE_TIMEOUT, Client};
use ringfort_toolkit::process::pause;
use ringfort_toolkit::settings::{self, SettingChange, compare, connect_to_newest};
use ringfort_toolkit::status::{Status, fetch_status};
use ringfort_toolkit::terminal::progress::Progress;
use ringfort_toolkit::users::{self, Users};
use ringfort_wire::settings::{AUTO, MAXMEMORY, MAXMEMORY_POLICY, PROTECTED_MODE};
use serde_json::json;

use super::{Loader, Plan};

/// Time for the partitions to follow their node's map, which they read every 100 ms.
const PARTITIONS_DELAY: Duration = Duration::from_millis(300);

/// The settings and users of a backup or a server. Each is `None` if it is not known.
#[derive(Debug, Clone, Default)]
pub struct Setup {
    pub(crate) settings: Option<SettingValues>,
    /// The users, as an ACL file.
    pub(crate) users: Option<String>,
}

/// What a load changes besides keys and functions.
#[derive(Default)]
pub(super) struct SetupChanges {
    pub(super) settings: Vec<SettingChange>,
    users: Option<Users>,
}

impl Setup {
    /// Lists what a backup has beyond the defaults, for `--check`.
    pub(super) fn report(&self, progress: &Progress) {
        if let Some(wanted) = &self.settings {
            list_settings(wanted, "in the backup", None, progress);
        }
        if let Some(Err(error)) =
            self.users.as_ref().map(|file| list_users(file, &Users::default(), progress))
        {
            progress.warn(&format!("{error:#}"));
        }
    }
}

impl Loader<'_> {
    /// Returns what is to be taken over, and lists the other differences. Changes nothing.
    ///
    /// # Errors
    /// What was asked for is missing, or the cluster would refuse it.
    pub(super) fn check_setup(&self, of_file: &Setup, status: &Status) -> anyhow::Result<SetupChanges> {
        let Self { options, progress, .. } = self;
        let setup = options.of_server.as_ref().unwrap_or(of_file);
        let mut changes = SetupChanges::default();
        if options.settings {
            let wanted = setup.settings.as_ref().context("the file has no settings: leave out --settings")?;
            let mut client = connect_to_newest(status)?;
            // This changes nothing, but shows a missing right before any key is deleted.
            client.call(&["CONFIG", "SET", "save", ""])?;
            let refusals;
            (changes.settings, refusals) = compare(wanted, &present_settings(&mut client, status)?);
            refusals.iter().for_each(|refusal| progress.warn(refusal));
            changes.settings.iter().filter_map(memory_warning).for_each(|warning| progress.warn(&warning));
        } else if let Some(wanted) = &setup.settings {
            match connect_to_newest(status).and_then(|mut client| present_settings(&mut client, status)) {
                Ok(present) => {
                    let mut wanted = wanted.clone();
                    if options.is_missing_only {
                        // The operator has raised this setting to undo a flush, and the old value may delete the kept files.
                        wanted.remove(ringfort_wire::FLUSH_UNDO_SECONDS);
                    }
                    list_settings(&wanted, "in the backup", Some(&present), progress);
                }
                Err(error) => progress.warn(&format!("the backup's settings are not compared: {error:#}")),
            }
        }
        if options.users {
            let file = setup.users.as_deref().context("the file has no users: leave out --users")?;
            let wanted = Users::parse(file, "the file's users")?;
            // Meet a refusal before any key is changed.
            users::Plan::new(self.target, wanted.clone(), self.users_source())?.check_right()?;
            changes.users = Some(wanted);
        } else if let Some(file) = setup.users.as_deref().filter(|file| !file.is_empty()) {
            let present = connect_to_newest(status).and_then(|mut client| Users::read(&mut client));
            if let Err(error) = present.and_then(|present| list_users(file, &present, progress)) {
                progress.warn(&format!(
                    "the backup has users, which --users takes over; they are not compared: {error:#}"
                ));
            }
        }
        Ok(changes)
    }

    /// Sets the memory limit, the eviction and the encodings. Call it after the old keys are deleted, since the new limit
    /// may be too low for them.
    ///
    /// # Errors
    /// The cluster does not confirm the change.
    pub(crate) fn set_up_memory(&self, plan: &Plan) -> anyhow::Result<()> {
        let changes = plan.setup.settings_where(concerns_memory);
        if !changes.is_empty() {
            let set = self.connect_for_changes().and_then(|mut client| self.set(&mut client, &changes));
            set.context("no key is loaded yet")?;
            pause(PARTITIONS_DELAY);
        }
        Ok(())
    }

    /// Takes over the remaining settings and the users, once the keys are loaded.
    ///
    /// # Errors
    /// The cluster does not confirm a change. The earlier ones stay.
    pub(crate) fn finish_setup(&self, plan: &Plan) -> anyhow::Result<()> {
        self.apply_setup(&plan.setup).context("the keys are loaded, but not all users and settings")
    }

    fn apply_setup(&self, setup: &SetupChanges) -> anyhow::Result<()> {
        // Open both connections first: a lower `maxclients` or another password may refuse later ones.
        let mut client = (!setup.settings.is_empty()).then(|| self.connect_for_changes()).transpose()?;
        let users = setup
            .users
            .clone()
            .map(|it| users::Plan::new(self.target, it, self.users_source()))
            .transpose()?;
        if let Some(client) = &mut client {
            self.set(client, &setup.settings_where(|name| !concerns_memory(name) && name != PROTECTED_MODE))?;
        }
        let mut is_open = None;
        if let Some(users) = users {
            for line in users.difference() {
                self.progress.say("user", &line, json!({ "line": line }));
            }
            is_open = Some(users.leaves_open());
            self.progress.say("users", &users.apply()?, json!({}));
        }
        let protection = setup.settings_where(|name| name == PROTECTED_MODE);
        let (Some(mut client), [change]) = (client, &protection[..]) else { return Ok(()) };
        if change.to == "no"
            && is_open.unwrap_or_else(|| Users::read(&mut client).ok().is_none_or(|it| it.is_open()))
        {
            self.progress.warn(&format!(
                "protected mode stays on, because `{}` could open this cluster",
                change.command()
            ));
            return Ok(());
        }
        self.set(&mut client, &protection)
    }

    fn users_source(&self) -> users::Source {
        if self.options.is_missing_only { users::Source::MissingInCluster } else { users::Source::Backup }
    }

    fn connect_for_changes(&self) -> anyhow::Result<Client> {
        let mut client = connect_to_newest(&fetch_status(self.target)?)?;
        client.set_timeout(CHANGE_TIMEOUT);
        Ok(client)
    }

    fn set(&self, client: &mut Client, changes: &[SettingChange]) -> anyhow::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        let pairs = changes.iter().flat_map(|change| [change.name, change.to.as_str()]);
        client.call(&["CONFIG", "SET"].into_iter().chain(pairs).collect::<Vec<_>>()).with_context(|| {
            let commands: Vec<String> = changes.iter().map(SettingChange::command).collect();
            format!("the cluster has not confirmed `{}`", commands.join("`, `"))
        })?;
        for SettingChange { name, from, to } in changes {
            let text = format!(
                "~ setting {name} '{}' -> '{}'",
                settings::shown(name, from),
                settings::shown(name, to)
            );
            self.progress.say("setting_changed", &text, json!({ "name": name, "from": from, "to": to }));
        }
        settings::wait_until_spread(self.target, changes);
        Ok(())
    }
}

impl SetupChanges {
    fn settings_where(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<SettingChange> {
        self.settings.iter().filter(|change| is_wanted(change.name)).cloned().collect()
    }
}

/// The cluster's settings as a backup would have them.
fn present_settings(client: &mut Client, status: &Status) -> anyhow::Result<SettingValues> {
    Ok(settings::with_auto(settings::read(client)?, status.is_maxmemory_auto))
}

/// Lists the `wanted` settings that differ from the cluster's, or from the defaults if `present` is `None`.
pub(crate) fn list_settings(
    wanted: &SettingValues,
    wanted_in: &str,
    present: Option<&SettingValues>,
    progress: &Progress,
) {
    // The table of settings has no limit and no protection, but a cluster has those of its config file.
    let defaults = [(MAXMEMORY, AUTO), (PROTECTED_MODE, "yes")];
    let defaults = SettingValues::from(defaults.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let (changes, refusals) = compare(wanted, present.unwrap_or(&defaults));
    refusals.iter().for_each(|refusal| progress.warn(refusal));
    // Without a limit the nodes could run out of memory, so that is never advised.
    for change in changes.iter().filter(|change| change.name != MAXMEMORY || change.to != "0") {
        let difference =
            change.sentence(wanted_in, if present.is_some() { "in the cluster" } else { "by default" });
        let command = change.command();
        let text = format!("{difference}: --settings or `{command}` takes it over");
        progress.say("setting", &text, json!({ "name": change.name, "command": command }));
    }
}

fn list_users(file: &str, present: &Users, progress: &Progress) -> anyhow::Result<()> {
    let names = Users::parse(file, "the file's users")?.differing_from(present);
    if !names.is_empty() {
        let text =
            format!("users that only --users takes over from the backup: {}", escape(&names.join(", ")));
        progress.say("users", &text, json!({ "names": names }));
    }
    Ok(())
}

/// Warns of a new memory limit or policy. The cluster's were chosen for its machines, and for all of its applications.
fn memory_warning(SettingChange { name, from, to }: &SettingChange) -> Option<String> {
    let effect = match (*name, to.as_str()) {
        (MAXMEMORY, "0") => {
            "removes the cluster's memory limit, so its nodes can run out of memory".to_owned()
        }
        (MAXMEMORY | MAXMEMORY_POLICY, _) => {
            format!("sets {name} to {} for all databases of the cluster", settings::shown(name, to))
        }
        _ => return None,
    };
    let back = SettingChange { name, from: to.clone(), to: from.clone() };
    Some(format!("--settings {effect}; `{}` sets it back", back.command()))
}

fn concerns_memory(name: &str) -> bool {
    [MAXMEMORY, "hash-max-", "set-max-", "zset-max-"].iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_the_memory_limit_is_warned_of() {
        let warning = |name, to: &str| {
            memory_warning(&SettingChange { name, from: (24_u64 << 30).to_string(), to: to.to_owned() })
        };
        assert!(
            warning(MAXMEMORY, "0")
                .unwrap()
                .ends_with("out of memory; `CONFIG SET maxmemory 24gb` sets it back")
        );
        assert!(warning(MAXMEMORY, "8388608").unwrap().contains("to 8mb for all databases"));
        assert_eq!(warning("timeout", "0"), None);
    }
}
