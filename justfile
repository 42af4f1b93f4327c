# `just check` never edits; `just fix` does.

# The gate without the tests and the smoke run, and with rustdoc.
check:
    cargo fmt --all --check
    scripts/lint
    scripts/docs-check
    cargo clippy --workspace --all-targets --features bench -- -D warnings
    scripts/checks/rustdoc

# Formats, and applies what clippy can apply.
fix:
    cargo clippy --workspace --all-targets --features bench --fix --allow-dirty --allow-staged
    cargo fmt --all

# All tests.
test:
    cargo test --workspace

# The release binary with stock Redis clients and a kill -9.
smoke:
    cargo build --release
    scripts/smoke

# The whole gate, as CI runs it.
ci:
    .ci/run
