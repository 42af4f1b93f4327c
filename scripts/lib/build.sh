# shellcheck shell=bash
# Sourced by scripts that compare versions: where the binaries of a version are.
# shellcheck source=scripts/lib/paths.sh
. "$(dirname "${BASH_SOURCE[0]}")/paths.sh"
revisions=$(cache_folder)/revisions-$(uname -m)

# Prints the commit of the last release.
last_release() { awk '!/^#/ { print $1; exit }' "$top/tests/releases.txt"; }

# Prints the folder with the release binaries of a git revision, which is built once; a folder that has them is taken as it is.
binaries() { # REVISION_OR_FOLDER
  local commit tree target partial
  if [ -x "$1/ringfort" ]; then
    realpath "$1"
    return
  fi
  if ! commit=$(git -C "$top" rev-parse --quiet --verify --short=12 "$1^{commit}"); then
    echo "$1 is neither a git revision nor a folder with the binary 'ringfort'" >&2
    return 1
  fi
  if [ ! -x "$revisions/$commit/ringfort" ]; then
    echo "building $1 ($commit)" >&2
    tree=$(mktemp -d)
    git -C "$top" worktree add --quiet --force --detach "$tree" "$commit" >&2 || return
    # The next revision finds most of its dependencies built.
    target=$(target_folder)/revisions
    if CARGO_TARGET_DIR=$target cargo build --release --quiet --workspace --bin ringfort --bin ringfort-loadgen \
      --manifest-path "$tree/Cargo.toml" >&2; then
      # An interrupted copy must not pass for a build.
      partial=$revisions/$commit.$$
      mkdir -p "$partial"
      cp "$target"/release/ringfort{,-loadgen} "$partial" && mv -T "$partial" "$revisions/$commit"
      rm -rf "$partial"
    fi
    git -C "$top" worktree remove --force "$tree"
  fi
  [ -x "$revisions/$commit/ringfort" ] && echo "$revisions/$commit"
}

last_release_binaries() { binaries "$(last_release)"; }
