//! Generates commands that involve more than one database.

use super::{Generator, Words, fields::IS_FIELDS_RUN};

impl Generator {
    /// Returns SELECT, MOVE, COPY with DB or, if this is the only client, SWAPDB.
    pub(crate) fn database_command(&mut self) -> Words {
        let name = self.one_of(&["SELECT", "SWAPDB", "MOVE", "MOVE", "MOVE", "COPY", "COPY"]);
        let name = if name == "SWAPDB" && !self.is_alone { "MOVE" } else { name };
        let keys = self.touch(&self.tags[self.tag]);
        let key = keys[1 + self.random(keys.len() as u64 - 1) as usize].clone();
        let mut words = vec![self.cased(name)];
        match name {
            "SELECT" => return vec![name.into(), self.database().to_string().into_bytes()],
            "SWAPDB" => words.extend([self.any_database(), self.any_database()]),
            "MOVE" => words.extend([key, self.any_database()]),
            _ => {
                words.extend([key.clone(), key, self.cased("DB"), self.any_database()]);
                if !*IS_FIELDS_RUN {
                    self.copy_options(&mut words);
                }
            }
        }
        // Redis 8 has different error texts for an invalid database index.
        if !*IS_FIELDS_RUN {
            self.miscount(&mut words);
        }
        words
    }

    /// Returns one of a few databases, so that commands touch the same keys.
    pub(crate) fn database(&mut self) -> u8 {
        self.one_of(&[0, 0, 1, 15])
    }

    /// Returns a database argument, which is occasionally invalid.
    pub(crate) fn any_database(&mut self) -> Vec<u8> {
        match self.random(16) {
            0 if !*IS_FIELDS_RUN => self.number(),
            1 => b"16".to_vec(),
            _ => self.database().to_string().into_bytes(),
        }
    }
}
