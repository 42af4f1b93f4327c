# shellcheck shell=bash
# Sourced by scripts that restart three nodes and two proxies one by one, while the checker uses both proxies.
# Processes start from the binaries in $bin. After a failure, the logs and data stay in $dir.
. "$(dirname "${BASH_SOURCE[0]}")/cluster.sh"
loadgen=$bin/ringfort-loadgen
dir=
declare -A pids=() checks=()
# How long one step may take.
step_seconds=60

fail() { echo "${0##*/}: FAILED: $*" >&2; exit 1; }

clean_up() {
  local code=$? pid
  for pid in "${checks[@]}" "${pids[@]}"; do kill -KILL "$pid" || true; done 2>/dev/null
  wait 2>/dev/null
  if [ "$code" -eq 0 ]; then rm -rf "$dir"; elif [ -n "$dir" ]; then echo "${0##*/}: logs and data are in $dir" >&2; fi
}
trap clean_up EXIT
trap 'exit 130' INT TERM

# Seconds since the start, with a fraction.
now() { echo "${EPOCHREALTIME/,/.}"; }
since() { awk -v from="$1" -v to="$(now)" 'BEGIN { printf "%.1f s", to - from }'; }

eventually() { # WHAT COMMAND...
  local deadline=$((SECONDS + step_seconds)) what=$1
  shift
  until "$@"; do
    [ "$SECONDS" -lt "$deadline" ] || fail "not within $step_seconds s: $what"
    sleep 0.1
  done
}

# The cluster as an operator sees it, with the tool of the version that is being installed.
is_whole() { "$bin/ringfort" status --json --config "$dir/cluster.toml" 2>/dev/null | grep -q '"health": *"ok"'; }
serves() { [[ $(ask "$1" DBSIZE) == :* ]]; }
has_ended() { ! kill -0 "$1" 2>/dev/null; }

# The first line of a reply, or of its text.
ask() { # PORT COMMAND
  local line
  {
    exec 3<>"/dev/tcp/127.0.0.1/$1" && printf '%s\r\n' "$2" >&3 && read -r -t 10 line <&3 &&
      if [[ $line == \$* ]]; then read -r -t 10 line <&3; fi
    exec 3>&-
  } 2>/dev/null || true
  echo "${line:-}"
}

start() { # n1 to n3, proxy1, proxy2, stranger
  case $1 in
    n*) set -- "$1" node --config "$dir/cluster.toml" --id "$1" --data-dir "$dir/$1" ;;
    *) set -- "$1" proxy --config "$dir/$1.toml" ;;
  esac
  "$bin/ringfort" "${@:2}" --workers 1 >>"$dir/$1.log" 2>&1 &
  pids[$1]=$!
}

# A planned stop, then the same process of the version in $bin.
replace() { # NAME
  local begun stopped code=0
  begun=$(now)
  kill -TERM "${pids[$1]}"
  eventually "the planned stop of $1" has_ended "${pids[$1]}"
  wait "${pids[$1]}" || code=$?
  [ "$code" -eq 0 ] || fail "$1 ended with exit code $code"
  stopped=$(since "$begun")
  start "$1"
  case $1 in
    n*) eventually "all replicas in sync after $1 was replaced" is_whole ;;
    *) eventually "an answer of $1" serves "${port[$1]}" ;;
  esac
  echo "    $1: stopped in $stopped, all well again $(since "$begun") after the signal"
}

begin_check() { # PROXY MORE...
  "$loadgen" check --target "127.0.0.1:${port[$1]}" --clients 8 --rate "${RATE:-1000}" --duration 1h --quiet \
    --json "$dir/check.json.$1" "${@:2}" >"$dir/check.$1" 2>&1 &
  checks[$1]=$!
}

# Ends a check, shows its verdict, and ends all if that is bad.
end_check() { # PROXY WHAT
  local code=0 report="$dir/check.json.$1" failed
  kill -TERM "${checks[$1]}" 2>/dev/null || true
  wait "${checks[$1]}" || code=$?
  unset "checks[$1]"
  failed=$(awk -F '[:,]' '/^  "(failed|reads_failed)"/ { sum += $2 } END { print sum + 0 }' "$report" 2>/dev/null || echo '?')
  echo "    $1, $2: $(tail -n 1 "$dir/check.$1"), failed $failed"
  if [ "$code" -ne 0 ]; then
    head -n 20 "$dir/check.$1" >&2
    fail "the check through $1 ended with exit code $code"
  fi
}

# All nodes tell the same digests: what replicas of both versions have applied has made the same of them.
is_equal() {
  local n first='' own
  for n in 1 2 3; do
    own=$(ask $((base + 2 * n - 1)) 'RINGFORT DIGEST' | grep -o '"groups":\[{[^]]*]') || return 1
    # A node leaves out the replicas whose digests it has not finished. Each node has every partition and the meta group.
    [ "$(grep -o '"digest":' <<<"$own" | wc -l)" -eq $((${PARTITIONS:-64} + 1)) ] || return 1
    [ "$own" = "${first:=$own}" ] || return 1
  done
}

# Replaces processes while clients use both proxies; through the first one no request may fail.
under_load() { # PROXY_THAT_STAYS OTHER_PROXY PROCESSES...
  local name what="its clients went on"
  begin_check "$1" --strict
  begin_check "$2"
  sleep 2
  for name in "${@:3}"; do
    replace "$name"
    [ "$name" != "$2" ] || what="replaced under its clients"
  done
  sleep 2
  end_check "$1" "stays"
  end_check "$2" "$what"
  eventually "equal replicas" is_equal
}

# Replaces every node and both proxies.
replace_all() {
  under_load proxy1 proxy2 n1 n2
  under_load proxy1 proxy2 n3 proxy2
  under_load proxy2 proxy1 proxy1
}

write_secret() { # FILE
  (umask 077; head -c 32 /dev/urandom | base64 >"$1")
}

# Starts a new cluster in a new $dir, with the peer secret $dir/peer.secret unless the argument is "no".
start_all() { # WITH_SECRET
  local name
  dir=$(mktemp -d -t "ringfort-${0##*/}.XXXXXX")
  export XDG_STATE_HOME=$dir/state # for the peer secret, if the file names none
  write_config "$dir" 3 "${PARTITIONS:-64}" "${DURABILITY:-buffered}" 2
  if [ "$1" != no ]; then
    write_secret "$dir/peer.secret"
    sed -i '/^\[cluster\]/a peer_secret_file = "peer.secret"' "$dir/cluster.toml"
  fi
  declare -gA port=([proxy1]=$base [proxy2]=$((base + 7)) [stranger]=$((base + 8)))
  for name in proxy1 proxy2 stranger; do
    sed "/^\[proxy\]/{n; s/:[0-9]*\"/:${port[$name]}\"/}" "$dir/cluster.toml" >"$dir/$name.toml"
  done
  for name in n1 n2 n3 proxy1 proxy2; do start "$name"; done
  eventually "a new cluster" is_whole
  for name in proxy1 proxy2; do eventually "an answer of $name" serves "${port[$name]}"; done
}

refusals_are_logged() { [ "$(grep -c "$1" "$dir/stranger.log")" -ge 3 ]; }

# Starts one more proxy from $dir/stranger.toml, and waits until each node has refused it.
is_refused() { # REASON
  : >"$dir/stranger.log"
  start stranger
  eventually "three refusals with '$1'" refusals_are_logged "$1"
  kill -TERM "${pids[stranger]}"
  wait "${pids[stranger]}" || true
  unset "pids[stranger]"
  echo "    every node refuses one more proxy: $1"
}

stop_all() {
  local name
  for name in proxy1 proxy2 n1 n2 n3; do kill -TERM "${pids[$name]}"; done
  for name in proxy1 proxy2 n1 n2 n3; do
    wait "${pids[$name]}" || fail "$name ended with exit code $?"
    unset "pids[$name]"
  done
  rm -rf "$dir"
  dir=
}
