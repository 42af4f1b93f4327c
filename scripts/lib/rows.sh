# shellcheck shell=bash
# Sourced before each command of scripts/checks/steps.toml.
# shellcheck source=scripts/lib/build.sh
. "$(dirname "${BASH_SOURCE[0]}")/build.sh"

# With --workspace, cargo reuses the build of the gate; a single package may have other features.
tests() { cargo test --locked --workspace "$@"; }

# Thousands of seeds repay an optimised build.
simulate() { cargo test --locked --package ringfort-sim --profile sim "$@"; }

# Runs the system tests of FILTER with the redis-server in the path, with Redis 8.8 and with Valkey 9.1.
# The last two also get hash fields that expire.
with_each_server() { # FILTER
  local folder
  tests --test system "$1" -- --nocapture
  for folder in "${REDIS_8_BIN:?}" "${VALKEY_9_BIN:?}"; do
    "$folder/redis-server" --version
    PATH=$folder:$PATH tests --test system "$1" -- --nocapture
    PATH=$folder:$PATH ONLY=fields tests --test system "$1" -- --nocapture
  done
}

# Runs a command with SEED, SEED + 1 and so on, for at least ROUNDS rounds and at least MINUTES.
# The clock starts after the first round, which may have to compile. The caller's `set -e` ends the loop at a failure.
with_seeds() { # MINUTES ROUNDS COMMAND
  local end='' percent=${BUDGET_PERCENT:-100}
  first_seed=$SEED
  trap 'echo ">> seeds $first_seed to $SEED"' EXIT
  while :; do
    echo "-- SEED=$SEED"
    eval "$3"
    end=${end:-$((SECONDS + $1 * 60 * percent / 100))}
    [ "$SECONDS" -lt "$end" ] || [ $((SEED + 1 - first_seed)) -lt $(($2 * percent / 100)) ] || break
    SEED=$((SEED + 1))
  done
}
