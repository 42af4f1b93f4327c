//! CONFIG GET and CONFIG SET of the options that only a single server obeys.

use super::{Persistence, Standalone};
use crate::connection::SYNTAX;
use ringfort_wire::settings::failed;

const SAVE: &str = "save";
const APPENDONLY: &str = "appendonly";
const APPENDFSYNC: &str = "appendfsync";
const NO_COPY: &str =
    "the append-only files cannot be copied while this server runs: send SAVE, and copy the RDB file";

/// A CONFIG SET, divided by who obeys it.
pub(crate) struct ConfigSet<'a> {
    /// The new values of `save` and `appendonly`, if they change.
    pub(crate) persistence: Option<Persistence>,
    /// Whether `appendfsync` is to be `always`, if it is named.
    pub(crate) fsync: Option<bool>,
    /// The names and values of the other options.
    pub(crate) others: Vec<&'a [u8]>,
}

impl Standalone {
    /// What CONFIG GET shows for `name`, if that differs from a cluster.
    pub(crate) fn option(&self, name: &str) -> Option<String> {
        match name {
            SAVE => Some(self.saves.persistence.lock().points_text()),
            APPENDONLY => Some(if self.saves.persistence.lock().appends { "yes" } else { "no" }.to_owned()),
            _ => self.shown.get(name).cloned(),
        }
    }

    /// Divides the names and values of a CONFIG SET. Changes nothing.
    ///
    /// # Errors
    /// The text of the error reply.
    pub(crate) fn parse_config<'a>(&self, args: &[&'a [u8]]) -> Result<ConfigSet<'a>, String> {
        let present = self.saves.persistence.lock().clone();
        let mut wanted = present.clone();
        let mut set = ConfigSet { persistence: None, fsync: None, others: Vec::new() };
        for pair in args.chunks(2) {
            let words: Vec<String> = pair.iter().map(|word| String::from_utf8_lossy(word).into()).collect();
            let [name, value] = &words[..] else { return Err(SYNTAX.to_owned()) };
            let refuse = |why: &str| failed(name.as_bytes(), why);
            match (name.to_ascii_lowercase().as_str(), value.to_ascii_lowercase().as_str()) {
                (SAVE, line) => {
                    wanted.add_points("").and_then(|()| wanted.add_points(line)).map_err(refuse)?
                }
                (APPENDONLY, word @ ("yes" | "no")) => wanted.appends = word == "yes",
                (APPENDFSYNC, word @ ("always" | "everysec" | "no")) => set.fsync = Some(word == "always"),
                (APPENDONLY | APPENDFSYNC, _) => return Err(refuse("no such value")),
                // Redis's steps for a backup begin with this, and their job must fail instead of keeping a useless copy.
                ("auto-aof-rewrite-percentage", "0") if wanted.appends => return Err(refuse(NO_COPY)),
                // A cluster accepts the default of a fixed setting, but here that would name another file.
                (name @ ("dbfilename" | "appendfilename" | "appenddirname"), _)
                    if self.shown.get(name) != Some(value) =>
                {
                    return Err(refuse("can't set immutable config: give it when the server starts"));
                }
                _ => set.others.extend(pair),
            }
            if !self.keeps_data && wanted != Persistence::default() {
                return Err(refuse("this server keeps no data: give this option when it starts"));
            }
        }
        set.persistence = (wanted != present).then_some(wanted);
        Ok(set)
    }

    /// Puts new values of `save` and `appendonly` into force.
    ///
    /// # Errors
    /// The text of the error reply. Nothing has changed then.
    pub(crate) fn set_persistence(&self, wanted: Persistence) -> Result<(), String> {
        let mut present = self.saves.persistence.lock();
        if let Some(begin) =
            self.saves.begin_appending.as_ref().filter(|_| wanted.appends && !present.appends)
        {
            begin().map_err(|why| failed(APPENDONLY.as_bytes(), &why))?;
        }
        *present = wanted;
        Ok(())
    }
}
