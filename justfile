# `just check` never edits; `just fix` does.

# The quick subset of the gate: everything but the tests and the smoke run.
check:
    cargo fmt --all --check
    scripts/lint
    scripts/docs-check
    cargo clippy --workspace --all-targets --features bench -- -D warnings
    RUSTDOCFLAGS="-D warnings" cargo doc --no-deps --workspace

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
