//! Tests the generated manual pages and shell completions.

use std::process::{Command, Output};

fn loadgen(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_ringfort-loadgen")).args(args).output().expect("the binary runs")
}

#[test]
fn completions_know_the_flags() {
    for shell in ["bash", "zsh", "fish"] {
        let output = loadgen(&["completions", shell]);
        assert!(output.status.success(), "{shell}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("nemesis"), "{shell}");
    }
}

#[test]
fn man_writes_pages_for_subcommands() {
    let folder = ringfort_testing::TempFolder::missing();
    assert!(loadgen(&["man", folder.to_str().unwrap()]).status.success());
    let page = std::fs::read_to_string(folder.join("ringfort-loadgen-check.1"));
    assert!(page.unwrap().contains("nemesis"));
    assert_eq!(loadgen(&["man", "/dev/null/x"]).status.code(), Some(1));
}
