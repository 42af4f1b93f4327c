# shellcheck shell=bash
# Sourced by the steps that run the checker at a limited rate under faults. Starts a cluster of three nodes, and stops it at exit.
# shellcheck source=scripts/lib/cluster.sh
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
dir=$(mktemp -d -t "ringfort-${0##*/}.XXXXXX")

clean_up() {
  local code=$?
  stop_cluster INT
  if [ "$code" -eq 0 ]; then rm -rf "$dir"; else echo "${0##*/}: FAILED; logs and data are in $dir" >&2; fi
}
trap clean_up EXIT
trap 'exit 130' INT TERM

check() { # FLAG...
  "$bin/ringfort-loadgen" check --target "127.0.0.1:$base" --json "$dir/check.json" "$@"
}

# Fails if the last check did too little. A fault is due every 5 s, and at least half of them must have occurred.
require_per_minute() { # FIELD=COUNT...
  python3 "$top/scripts/lib/floors.py" "$dir/check.json" nemesis.faults=6 "$@"
}

write_config "$dir" 3 64 buffered
start_cluster "$dir"
