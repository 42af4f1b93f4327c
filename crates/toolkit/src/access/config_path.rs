//! The config file of the subcommands that take it as an argument. Like all others, they also accept `--config`.

use std::ops::Deref;
use std::path::{Path, PathBuf};

/// `FILE` or `--config FILE`.
#[derive(Debug, Clone, clap::Args)]
pub struct ConfigPath {
    /// The config file that describes the desired cluster
    #[arg(value_name = "FILE", required = true)]
    file: Option<PathBuf>,
    /// Another way to give FILE
    // The conflict also makes FILE optional.
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    config: Option<PathBuf>,
}

impl Deref for ConfigPath {
    type Target = Path;

    fn deref(&self) -> &Path {
        self.file.as_deref().or(self.config.as_deref()).expect("clap requires one of the two")
    }
}
