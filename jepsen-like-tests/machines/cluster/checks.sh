# shellcheck shell=bash
# What the suites with real containers share. A suite starts so:
#
#   . "$(dirname "$0")/checks.sh"
#   in_sandbox || ...                  what needs the network, such as packages
#   begin_suite "its name" "$@"        from here on in a sandbox, in an empty folder
#   start_cluster
#   holds "the node is ready" prints Ready kubectl get nodes
set -euo pipefail
cluster=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=${cluster%/*/*/*}
ENGRAM_BIN=$(realpath -m "${ENGRAM_BIN:-$root/bin/engram}")
export ENGRAM_BIN ENGRAM_CACHE=${ENGRAM_CACHE:-$HOME/.cache/engram}
# shellcheck source=jepsen-like-tests/machines/cluster/image.sh
. "$cluster/image.sh"
passed=0
# By the name of a machine, the job that runs its node.
declare -A nodes=()

in_sandbox() { [ -n "${SANDBOX:-}" ]; }

not_run() {
  printf 'NOT RUN: %s: %s\n' "$suite" "$1"
  exit
}

# begin_suite NAME ARGUMENTS...: runs the script again in a sandbox. With NODE_PROGRAMS=present, nothing is installed or built.
begin_suite() {
  suite=$1
  if ! in_sandbox; then
    [ "$(id -u)" = 0 ] || not_run "containers need root"
    unshare --net --mount true || not_run "this machine allows no namespaces"
    if ! "$root/build/fetch.sh" --check node; then
      [ "${NODE_PROGRAMS:-}" != present ] || not_run "the programs of a node are missing; build/fetch.sh node gets them"
      "$root/build/fetch.sh" node
    fi
    busybox_image >/dev/null
    exec "$cluster/sandbox.sh" "$(realpath "$0")" "${@:2}"
  fi
  cd "$SANDBOX"
  mkdir -p .bin && ln -s "$ENGRAM_BIN" .bin/engram
  export HOME=$SANDBOX KUBECONFIG=$SANDBOX/one/kubeconfig PATH=$SANDBOX/.bin:$PATH
  trap end_suite EXIT
}

end_suite() {
  local failed=$(($? != 0))
  if [ $failed = 1 ]; then
    kubectl --request-timeout=5s get nodes,pods -A -o wide || true
    kubectl --request-timeout=5s get events -A --field-selector type=Warning | tail -n 15 || true
    tail -n 8 "$SANDBOX"/{*/node/logs/,*/,}*.log 2>/dev/null | cut -c1-400 || true
  fi
  echo "suite $suite: $passed passed, $failed failed"
}

# soon COMMAND...: repeats it until it succeeds. After $PATIENCE seconds, the suite fails.
soon() {
  local deadline=$((SECONDS + ${PATIENCE:-180}))
  until "$@" >"$SANDBOX/last.log" 2>&1; do
    [ $SECONDS -lt $deadline ] || { echo "FAILED: $*" && exit 1; }
    sleep 0.5
  done
}

# holds CLAIM COMMAND...: one check, which succeeds soon. holds_now: at the first attempt.
holds() { soon "${@:2}" && echo "ok: $1" && passed=$((passed + 1)); }
holds_now() { PATIENCE=0 holds "$@"; }

# prints PATTERN COMMAND...: whether a line of its output or of its errors matches.
prints() { { "${@:2}" 2>&1 || true; } | tee "$SANDBOX/answer.log" | grep -e "$1"; }
fails() { ! "$@"; }

# start_cluster FLAGS...: `engram dev --containers` on the machine `one`. Its data is in one/, its output in one.log.
start_cluster() {
  : >"$SANDBOX/one.log"
  engram dev --containers --data-dir "$SANDBOX/one" "$@" >>"$SANDBOX/one.log" 2>&1 &
  nodes[one]=$!
  await_node one
}

await_node() {
  soon has_started "$1"
  grep -q 'ready in' "$SANDBOX/$1.log" || { echo "FAILED: the node on $1 did not start" && exit 1; }
}
has_started() { grep 'ready in' "$SANDBOX/$1.log" || ! kill -0 "${nodes[$1]}"; }

# add_machine NAME: a further machine on the same network, 192.0.2.2 and so on.
add_machine() {
  mkdir -p "$SANDBOX"/.{machines,addresses}
  echo "192.0.2.$(($(find "$SANDBOX/.machines" -type f | wc -l) + 2))" >"$SANDBOX/.addresses/$1"
  boot_machine "$1"
}

address_of() { if [ "$1" = one ]; then echo 192.0.2.1; else cat "$SANDBOX/.addresses/$1"; fi; }

# boot_machine NAME: starts a machine with the addresses and the disk that it had before. No program runs on it yet.
boot_machine() {
  local address
  address=$(address_of "$1")
  SANDBOX_NAME=$1 SANDBOX_ADDRESS=$address SANDBOX_DISK=$SANDBOX/.disks/$1 "$cluster/sandbox.sh" \
    sh -c 'touch "$0" && exec sleep infinity' "$SANDBOX/.$1.up" >"$SANDBOX/.$1.errors" 2>&1 &
  soon rm "$SANDBOX/.$1.up"
  pgrep --parent "$(pgrep --parent $!)" >"$SANDBOX/.machines/$1"
  on "$1" ip link delete lan
  ip link add "to-$1" master lan up type veth peer name lan netns "$(first_process "$1")" \
    address "02:00:00:00:00:$(printf %02x "${address##*.}")"
  # A NodePort may send a packet back to the machine that it came from.
  ip link set "to-$1" type bridge_slave hairpin on
  on "$1" sh -ec "ip link set lan up; ip address add $address/24 dev lan; ip route add default via 192.0.2.254"
}

first_process() { cat "$SANDBOX/.machines/$1"; }

# on MACHINE COMMAND...
on() {
  if [ "$1" = one ]; then "${@:2}"; else "$cluster/sandbox.sh" --enter "$(first_process "$1")" "${@:2}"; fi
}

# join_node MACHINE FLAGS...: `engram node` on that machine, which is added if it is new. Its data is in MACHINE/.
join_node() {
  [ -e "$SANDBOX/.machines/$1" ] || add_machine "$1"
  : >"$SANDBOX/$1.log"
  on "$1" engram node --join https://192.0.2.1:6443 --token "$(engram node token)" --data-dir "$SANDBOX/$1" "${@:2}" \
    >>"$SANDBOX/$1.log" 2>&1 &
  nodes[$1]=$!
  await_node "$1"
}

# load_image ARCHIVE [MACHINE]
load_image() { on "${2:-one}" engram node load-image "$1" >/dev/null; }

# stop_node MACHINE: as Ctrl-C does. On `one`, this stops the cluster.
stop_node() {
  on "$1" sh -c 'kill "$(cat /run/engram/node.pid)"'
  wait "${nodes[$1]}"
}

# kill_machine MACHINE: as a power cut does.
kill_machine() {
  ip link delete "to-$1"
  kill -KILL "$(first_process "$1")"
}
