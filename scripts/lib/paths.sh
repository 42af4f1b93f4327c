# shellcheck shell=bash
# Sourced by scripts that need to know where cargo builds, and which binaries to run. Python imports paths.py instead.
top=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)

# Prints the folder in which cargo builds when it runs at the top of the repository.
target_folder() {
  local folder
  # Cargo also knows `build.target-dir` of its config files, but may be missing, as under sudo.
  folder=$(cd "$top" && cargo metadata --format-version 1 --no-deps 2>/dev/null |
    sed -n 's/.*"target_directory":"\([^"]*\)".*/\1/p') || true
  (cd "$top" && realpath -m "${folder:-${CARGO_TARGET_DIR:-target}}")
}

# Prints the folder of the binaries to run: RINGFORT_BIN, or else that of the release build.
bin_folder() { realpath -m "${RINGFORT_BIN:-$(target_folder)/release}"; }

# Builds the binaries of bin_folder, unless RINGFORT_BIN names ready ones.
build_release() { [ -n "${RINGFORT_BIN:-}" ] || (cd "$top" && cargo build --release --locked); }

# Prints the folder of what outlasts `cargo clean`: builds of releases, installed servers, verdicts of the release check.
cache_folder() { realpath -m "${XDG_CACHE_HOME:-$HOME/.cache}/ringfort"; }

# Prints the version of the workspace, which the names of the downloads contain.
workspace_version() { sed -n 's/^version = "\(.*\)"/\1/p' "$top/Cargo.toml" | head -n 1; }
