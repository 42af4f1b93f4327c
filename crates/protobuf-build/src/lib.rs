//! Generates the message types of the `raft` crate without `protoc`.
//!
//! The build script of `raft-proto` calls the crate `protobuf-build`, which runs a prebuilt `protoc`. That crate has none
//! for an Arm Mac, and refuses every current version. So the workspace patches it with this one, which offers the five
//! calls of that script on top of rust-protobuf's own parser.

use std::path::PathBuf;
use std::{env, fs};

use protobuf_codegen_pure::{Codegen, Customize};

/// Collects the `.proto` files of a build script.
#[derive(Debug, Default)]
pub struct Builder(Codegen);

impl Builder {
    /// A builder without files.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the files of `folder`.
    pub fn search_dir_for_protos(&mut self, folder: &str) -> &mut Self {
        let entries = fs::read_dir(folder).expect("the package has this folder");
        self.0.inputs(entries.map(|entry| entry.expect("the folder is readable").path()));
        self
    }

    /// Adds folders in which imports are looked up.
    pub fn includes(&mut self, folders: &[String]) -> &mut Self {
        self.0.includes(folders);
        self
    }

    /// Does nothing, because the parser knows those files.
    pub fn include_google_protos(&mut self) -> &mut Self {
        self
    }

    /// Writes `protos/mod.rs`, and a module for each file, to the build script's output folder.
    pub fn generate(&mut self) {
        let folder =
            PathBuf::from(env::var_os("OUT_DIR").expect("cargo runs the build script")).join("protos");
        fs::create_dir_all(&folder).expect("the output folder is writable");
        let options = Customize { gen_mod_rs: Some(true), ..Customize::default() };
        self.0.out_dir(folder).customize(options).run().expect("the package's files are valid");
    }
}
