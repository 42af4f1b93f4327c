//! A workload in the form that the clients run: operations with compiled templates, which all clients share.

use super::LoadError;
use super::lookup::Lookup;
use super::template::Template;
use super::workload::{Commands, Workload};
use crate::rng::Rng;

/// Maximum number of operations. Each has a histogram of a third of a megabyte in every thread.
const OPERATIONS_MAX: usize = 200;

/// A compiled [`Workload`].
#[derive(Debug)]
pub(super) struct Program {
    pub(super) operations: Vec<Operation>,
    /// The sum of the operations' weights.
    pub(super) weights: u64,
    /// Number of operations between MULTI and EXEC; 0 sends each alone.
    pub(super) transaction_commands: u16,
    /// The longest value. Its digits are random, because a server might compress a value of identical bytes.
    pub(super) noise: Vec<u8>,
    pub(super) is_fill: bool,
}

/// What counts as one request: a command, or several that belong together.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) name: String,
    pub(super) weight: u64,
    /// The variants of the operation, which are equally likely.
    pub(super) templates: Vec<Template>,
    pub(super) kind: Kind,
}

/// What an operation does beyond sending a template.
#[derive(Debug)]
pub(super) enum Kind {
    Plain,
    /// The key is that of a new record.
    Insert,
    /// If the read misses, this template writes the key.
    WriteOnMiss(Template),
    /// After the read, one of these templates writes the key.
    ReadModifyWrite(Vec<Template>),
    /// An MGET of consecutive records, whose keys start with this text. It has no template.
    ScanStrings(String),
    /// The reply lists keys, whose hashes are then read.
    ScanHashes,
}

/// Compiles the templates of one workload.
pub(super) struct Builder<'a> {
    pub(super) workload: &'a Workload,
    /// Whether each key is written once, with all of its elements.
    pub(super) is_fill: bool,
    noise: &'a [u8],
}

impl Program {
    pub(super) fn new(workload: &Workload, is_fill: bool) -> Result<Self, LoadError> {
        let mut rng = Rng::new(workload.seed, u64::MAX);
        let noise: Vec<u8> =
            (0..workload.value_bytes.max).map(|_| b"0123456789abcdef"[rng.index(16)]).collect();
        let builder = Builder { workload, is_fill, noise: &noise };
        let (operations, transaction_commands) = match &workload.commands {
            Commands::Mix(mix) => (mix.operations(&builder)?, mix.transaction_commands),
            Commands::Ycsb(ycsb) => (ycsb.operations(&builder)?, 0),
        };
        if !(1..=OPERATIONS_MAX).contains(&operations.len()) {
            return Err(LoadError::Usage("a mix needs 1 to 200 commands with a weight above 0"));
        }
        let has_own_commands = matches!(&workload.commands, Commands::Mix(mix) if mix.has_own_commands());
        if workload.ttl_ms.is_some() && has_own_commands && !operations.iter().any(Operation::has_ttl) {
            return Err(LoadError::Usage("no command uses --ttl: write __ttl__ or __ttl_ms__ in your own"));
        }
        let weights = operations.iter().map(|operation| operation.weight).sum();
        Ok(Self { operations, weights, transaction_commands, noise, is_fill })
    }

    /// The names under which operations are counted. A transaction of drawn commands has one name for all of them.
    pub(super) fn names(&self) -> Vec<&str> {
        if self.transaction_commands > 0 {
            return vec!["transaction"];
        }
        self.operations.iter().map(|operation| operation.name.as_str()).collect()
    }

    /// The index in [`Self::names`] of the operation with this index.
    pub(super) fn name_index(&self, operation: u8) -> usize {
        if self.transaction_commands > 0 { 0 } else { usize::from(operation) }
    }
}

impl Operation {
    pub(super) fn new(name: &str, weight: u32, templates: Vec<Template>, kind: Kind) -> Self {
        Self { name: name.to_owned(), weight: weight.into(), templates, kind }
    }

    fn has_ttl(&self) -> bool {
        self.templates.iter().any(|template| template.has_ttl)
            || matches!(&self.kind, Kind::WriteOnMiss(write) if write.has_ttl)
    }
}

impl Builder<'_> {
    pub(super) fn compile(&self, text: &str) -> Result<Template, LoadError> {
        Ok(Template::new(text, self.workload, self.noise)?)
    }

    /// Compiles a built-in write, which also sets the workload's expiry on its key.
    pub(super) fn compile_write(&self, text: &str) -> Result<Template, LoadError> {
        let mut template = match text.splitn(3, ' ').collect::<Vec<_>>()[..] {
            ["MSET", ..] if self.workload.ttl_ms.is_some() => {
                return Err(LoadError::Usage("mset cannot set an expiry: use set, or leave out --ttl"));
            }
            ["SET", ..] if self.workload.ttl_ms.is_some() => self.compile(&format!("{text} PX __ttl_ms__")),
            [_, key, ..] if self.workload.ttl_ms.is_some() => {
                self.compile(&format!("{text}; PEXPIRE {key} __ttl_ms__"))
            }
            _ => self.compile(text),
        }?;
        // PEXPIRE always finds the key that was just written, which must not raise the hit rate.
        template.lookups.fill(Lookup::None);
        Ok(template)
    }
}
