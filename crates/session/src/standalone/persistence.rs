//! The options `save` and `appendonly` of a single server, which say when it writes which files of Redis.

/// One pair of the option `save`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SavePoint {
    seconds: u64,
    changes: u64,
}

/// The values of `save` and `appendonly`. The default writes no file by itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Persistence {
    points: Vec<SavePoint>,
    /// The value of `appendonly`.
    pub appends: bool,
}

/// An option of SHUTDOWN, or a value of `shutdown-on-sigterm`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StopMode {
    /// The stop writes the RDB file if there is a save point.
    #[default]
    Default,
    /// The stop writes the RDB file.
    Save,
    /// The stop does not write the RDB file.
    NoSave,
}

impl Persistence {
    /// Adds the save points of a line of `save`. As in Redis, an empty line removes all.
    ///
    /// # Errors
    /// The words are no pairs of numbers.
    pub fn add_points(&mut self, line: &str) -> Result<(), &'static str> {
        const SYNTAX: &str = "write pairs of seconds and changes, or \"\"";
        let numbers: Result<Vec<u64>, _> = line.split_ascii_whitespace().map(str::parse).collect();
        let numbers = numbers.or(Err(SYNTAX))?;
        let (pairs, []) = numbers.as_chunks() else { return Err(SYNTAX) };
        if pairs.is_empty() {
            self.points.clear();
        }
        self.points.extend(pairs.iter().map(|&[seconds, changes]| SavePoint { seconds, changes }));
        Ok(())
    }

    /// The value of `save`.
    pub(crate) fn points_text(&self) -> String {
        let pairs = self.points.iter().map(|point| format!("{} {}", point.seconds, point.changes));
        pairs.collect::<Vec<_>>().join(" ")
    }

    /// Whether a save point is reached after so many `seconds` and `changes` since the last save.
    pub(super) fn is_due(&self, seconds: u64, changes: u64) -> bool {
        changes > 0 && self.points.iter().any(|point| seconds >= point.seconds && changes >= point.changes)
    }

    /// Whether a stop writes any file. The append-only files of Redis have every write even after SHUTDOWN NOSAVE.
    pub fn saves_at(&self, mode: StopMode) -> bool {
        self.appends || self.dumps_at(mode)
    }

    pub(super) fn dumps_at(&self, mode: StopMode) -> bool {
        mode == StopMode::Save || mode == StopMode::Default && !self.points.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn save_points_add_up_until_an_empty_line() {
        let mut persistence = Persistence::default();
        for line in ["1 1", "", "60 100", "900 1"] {
            persistence.add_points(line).unwrap();
        }
        assert!(persistence.add_points("60").is_err() && persistence.add_points("60 x").is_err());
        assert_eq!(persistence.points_text(), "60 100 900 1");
        for (seconds, changes, is_due) in [(59, 100, false), (60, 99, false), (60, 100, true), (900, 1, true)]
        {
            assert_eq!(persistence.is_due(seconds, changes), is_due, "{seconds} {changes}");
        }
    }
}
