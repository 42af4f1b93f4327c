//! Generates random commands on JSON documents and Bloom filters. A plain `redis-server` lacks both types, so
//! [`Generator::step`] leaves them out.

use super::{Generator, Words};

/// Command templates, whose lower-case words are filled in.
const TEMPLATES: &str = "JSON.SET doc $ tree; JSON.SET doc . tree NX; JSON.SET doc path value; \
    JSON.MSET doc $ tree doc path value; JSON.MERGE doc path value; JSON.GET doc INDENT item path path; \
    JSON.MGET doc any path; JSON.DEL doc path; JSON.FORGET any path; JSON.CLEAR doc path; JSON.TYPE any path; \
    JSON.NUMINCRBY doc path index; JSON.NUMMULTBY doc path value; JSON.NUMPOWBY doc path index; JSON.TOGGLE doc path; \
    JSON.STRAPPEND doc path \"s\"; JSON.STRLEN doc path; JSON.ARRLEN doc path; JSON.OBJLEN doc path; \
    JSON.OBJKEYS doc path; JSON.ARRAPPEND doc path value value; JSON.ARRINSERT doc path index value; \
    JSON.ARRINDEX doc path value index; JSON.ARRPOP doc path index; JSON.ARRTRIM doc path index index; \
    JSON.RESP doc path; JSON.DEBUG MEMORY doc path; BF.RESERVE filter 0.01 capacity; BF.ADD filter item; \
    BF.MADD filter item item item; BF.INSERT filter CAPACITY capacity NONSCALING ITEMS item item; BF.EXISTS any item; \
    BF.MEXISTS filter item item; BF.CARD any; BF.INFO filter; BF.SCANDUMP filter index; BF.LOADCHUNK filter 5 BITS; \
    COPY doc doc REPLACE; RENAME filter filter; EXPIRE any 100000; DEL any; GET any";
const PATHS: [&str; 10] =
    ["$", ".a", "b.a", "$.b.new", "$.*", "$..*", "$..a", "$.a[::-2]", "$.a[0,0,-1]", "$..[?@>1]"];
const VALUES: [&str; 8] =
    ["null", "false", "7", "1e308", r#""é\n""#, "[[],2]", r#"{"a":null,"c":{}}"#, "[1,"];

/// Whether Redis has a command only with a module.
pub fn is_of_a_module(name: &str) -> bool {
    name.starts_with("json.") || name.starts_with("bf.")
}

impl Generator {
    /// Returns a command on documents or filters. Some values exceed 64 KiB, from which the store shares them.
    pub fn module_command(&mut self) -> Words {
        let template = self.one_of(&TEMPLATES.split("; ").collect::<Vec<_>>());
        let mut words = template.split(' ').map(|word| self.module_word(word).into_bytes()).collect();
        self.miscount(&mut words);
        words
    }

    fn module_word(&mut self, word: &str) -> String {
        match word {
            "doc" | "filter" | "any" => {
                let kind = if word == "any" { self.one_of(&["doc", "filter"]) } else { word };
                let n = self.random(3);
                format!("{}{kind}-key:{n}", self.tags[self.tag])
            }
            "tree" => {
                let text = "t".repeat(self.one_of(&[0, 3, 3, 300, 5000, 70_000]));
                format!(r#"{{"a":[1,2.5,true,["x"]],"b":{{"a":3,"text":"{text}"}},"c":false}}"#)
            }
            "path" => self.one_of(&PATHS).to_owned(),
            "value" => self.one_of(&VALUES).to_owned(),
            "index" => self.rng.signed(3).to_string(),
            "item" => self.random(1000).to_string(),
            "capacity" => self.one_of(&["1", "5", "60000"]).to_owned(),
            _ => word.to_owned(),
        }
    }
}
