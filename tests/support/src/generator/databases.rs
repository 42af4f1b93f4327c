//! Generates commands that involve more than one database, or a whole one.

use super::{Generator, Words, fields::IS_FIELDS_RUN};

/// The unsharded database that the tests use.
pub const UNSHARDED: u8 = 16;

impl Generator {
    /// Confines the generator to [`UNSHARDED`], which the caller selects.
    pub fn unsharded(self) -> Self {
        Self { is_unsharded: true, ..self }
    }

    /// Whether all commands run in [`UNSHARDED`].
    pub fn is_unsharded(&self) -> bool {
        self.is_unsharded
    }

    /// Returns the commands that see a whole unsharded database. No other client may write meanwhile.
    pub fn keyspace_step(&mut self) -> Vec<Words> {
        let line = |line: &str| line.split(' ').map(Vec::from).collect::<Words>();
        let mut all = vec![
            self.touch(&self.tags[self.tag]),
            line("DBSIZE"),
            // The comparison looks for the random key in the reply before it.
            line("KEYS *"),
            line("RANDOMKEY"),
            [line("KEYS"), vec![self.pattern()]].concat(),
            [line("SCAN 0 COUNT 100000 MATCH"), vec![self.pattern()]].concat(),
        ];
        if self.random(10) == 0 {
            all.extend(["FLUSHDB", "DBSIZE", "RANDOMKEY"].map(line));
        }
        all
    }

    /// Returns SELECT, MOVE, COPY with DB or, if this is the only client, SWAPDB.
    pub fn database_command(&mut self) -> Words {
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
        self.keep_within_border(&mut words);
        words
    }

    /// Returns one of a few databases, so that commands touch the same keys.
    pub fn database(&mut self) -> u8 {
        if self.is_unsharded { UNSHARDED } else { self.one_of(&[0, 0, 1, 15]) }
    }

    /// Returns a database argument, which is occasionally invalid.
    pub fn any_database(&mut self) -> Vec<u8> {
        let mut database = match self.random(16) {
            0 if !*IS_FIELDS_RUN => self.number(),
            1 => b"32".to_vec(),
            _ => self.database().to_string().into_bytes(),
        };
        self.replace_if_beyond_border(&mut database);
        database
    }

    /// Changes a MOVE or COPY so that it does not cross the border of an unsharded database, which only Redis allows.
    pub(super) fn keep_within_border(&self, words: &mut Words) {
        let first_database = match &words[0].to_ascii_lowercase()[..] {
            b"move" => 2,
            b"copy" => 4,
            _ => return,
        };
        words.iter_mut().skip(first_database).for_each(|word| self.replace_if_beyond_border(word));
    }

    fn replace_if_beyond_border(&self, word: &mut Vec<u8>) {
        let (own, beyond) = if self.is_unsharded { (UNSHARDED, 0..32) } else { (0, 16..32) };
        if ringfort_resp::parse_i64(word).is_some_and(|number| beyond.contains(&number)) {
            *word = own.to_string().into_bytes();
        }
    }
}
