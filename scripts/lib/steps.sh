# shellcheck shell=bash
# Sourced before each command of scripts/checks/steps.toml, and by scripts that run tests.
# shellcheck source=scripts/lib/build.sh
. "$(dirname "${BASH_SOURCE[0]}")/build.sh"

# Keeps the client libraries between the steps and the runs.
CLIENTS_DIR=$(target_folder)/clients
export CLIENTS_DIR

# Runs tests from the build of the gate; with -p, cargo may compile dependencies again.
# Fails if a filter matches nothing, as it would after a test has been renamed.
tests() { # ARGUMENTS_OF_CARGO_TEST...
  cargo test --locked --workspace "$@" |
    awk '{ print; fflush() } /^test result: ok\. [1-9]/ { ran = 1 } END { if (!ran) { print "no test has passed"; exit 1 } }'
}
