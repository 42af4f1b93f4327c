//! The note that a node keeps of its data folder in shared memory.

use std::fs;
use std::path::Path;

/// Removes the note of the data folder at `folder`, as a restart of the machine does.
pub(crate) fn remove_note(folder: &Path) {
    let identity = fs::read(folder.join("node.json")).expect("a data folder");
    let identity: serde_json::Value = serde_json::from_slice(&identity).expect("JSON");
    let prefix = format!("ringfort-{}-", identity["store_id"].as_str().expect("a store id"));
    // The portable form has its notes in the folder for temporary files.
    let entries =
        ["/dev/shm".into(), std::env::temp_dir()].into_iter().flat_map(fs::read_dir).flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix)) {
        // Another test on the same stored folder may have been faster.
        let _ = fs::remove_file(entry.path());
    }
}
