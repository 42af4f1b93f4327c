//! Tests the generated manual pages and shell completions.

#[test]
fn completions_know_the_flags() {
    for shell in ["bash", "zsh", "fish"] {
        let output = crate::run(["completions", shell]);
        assert!(output.status.success(), "{shell}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("nemesis"), "{shell}");
    }
}

#[test]
fn man_writes_pages_for_subcommands() {
    let folder = ringfort_testing::TempFolder::missing();
    assert!(crate::run(["man", folder.to_str().unwrap()]).status.success());
    let page = std::fs::read_to_string(folder.join("ringfort-loadgen-check.1"));
    assert!(page.unwrap().contains("nemesis"));
    assert_eq!(crate::run(["man", "/dev/null/x"]).status.code(), Some(1));
}
