# shellcheck shell=bash
# Starts the servers and workers of an `engram cluster` on sandbox machines, and breaks those machines. Source this file after
# checks.sh. The machine `one` is the network switch and runs the suite, so it cannot be broken.
#
#   start_servers s1 s2 s3 -- --pod-range 10.8.0.0/16
#   join_worker w1
#   cut_power s1; use_server s2; power_on s1
#
# A machine is added when it is first named. Its data is in $SANDBOX/MACHINE, and its output in $SANDBOX/MACHINE.log. To start
# another build, set ENGRAM_BIN for one call.

ensure_machine() { [ "$1" = one ] || [ -e "$SANDBOX/.machines/$1" ] || add_machine "$1"; }
is_server() { [ -e "$SANDBOX/$1/server.json" ]; }
url_of() { echo "https://$(address_of "$1"):6443"; }

# launch_engram MACHINE ARGUMENTS...: starts engram in the background. `await_node MACHINE` waits until it is ready.
launch_engram() { launch_on "$1" "$ENGRAM_BIN" "${@:2}" --data-dir "$SANDBOX/$1"; }

# launch_on MACHINE COMMAND...: the same for a whole command line.
launch_on() {
  ensure_machine "$1"
  [ ! -e "$SANDBOX/$1.log" ] || cat "$SANDBOX/$1.log" >>"$SANDBOX/$1.earlier.log"
  : >"$SANDBOX/$1.log"
  on "$1" sh -c 'echo $$ >/run/launched.pid && exec "$@"' sh "${@:2}" >>"$SANDBOX/$1.log" 2>&1 &
  nodes[$1]=$!
}

# cluster_on SERVER ARGUMENTS...: runs a command of `engram cluster` on that server.
cluster_on() { on "$1" "$ENGRAM_BIN" cluster "${@:2}" --data-dir "$SANDBOX/$1"; }

# use_server SERVER: makes kubectl and later joins use this server.
use_server() {
  current_server=$1
  export KUBECONFIG=$SANDBOX/$1.kubeconfig
  kubectl --kubeconfig "$SANDBOX/$1/kubeconfig" config view --flatten | sed "s|server: .*|server: $(url_of "$1")|" >"$KUBECONFIG.new"
  mv "$KUBECONFIG.new" "$KUBECONFIG"
}

# init_server MACHINE FLAGS...
init_server() {
  launch_engram "$1" cluster init "${@:2}"
  await_node "$1"
  use_server "$1"
}

# launch_server MACHINE FLAGS...: starts to join a server. join_server also waits until it is ready.
launch_server() {
  launch_engram "$1" cluster join "$(url_of "$current_server")" --token "$(cluster_on "$current_server" token server)" "${@:2}"
}
join_server() {
  launch_server "$@"
  await_node "$1"
}

# start_servers FIRST OTHERS... [-- INIT-FLAGS...]: the other servers join at the same time.
start_servers() {
  local names=() name
  while [ "${1:---}" != -- ]; do names+=("$1") && shift; done
  init_server "${names[0]}" "${@:2}"
  for name in "${names[@]:1}"; do launch_server "$name"; done
  for name in "${names[@]:1}"; do await_node "$name"; done
}

# join_worker MACHINE FLAGS...
join_worker() {
  launch_engram "$1" node --join "$(url_of "$current_server")" --token "$(cluster_on "$current_server" token node)" "${@:2}"
  await_node "$1"
}

# start_engram MACHINE FLAGS...: starts a server or worker that has joined before, as its systemd unit does.
start_engram() {
  if is_server "$1"; then launch_engram "$1" cluster run "${@:2}"; else launch_engram "$1" node "${@:2}"; fi
  await_node "$1"
}

# signal_engram MACHINE SIGNAL
signal_engram() { on "$1" xargs -a /run/launched.pid kill -s "$2"; }

# stop_engram MACHINE [SIGNAL]: sends SIGTERM by default, and fails unless the process exits with 0.
stop_engram() {
  signal_engram "$1" "${2:-TERM}"
  wait "${nodes[$1]}"
}

# cut_power MACHINE: unplugs the machine before its processes die, so no peer receives a FIN or RST. Unsynced writes survive.
cut_power() {
  kill_machine "$1"
  soon test ! -e "/proc/$(first_process "$1")"
}

# power_on MACHINE FLAGS...: boots the machine with its disk, and starts its server or worker.
power_on() {
  boot_machine "$1"
  start_engram "$@"
}

# erase_disk MACHINE: the machine must be without power. `boot_machine` then starts an empty machine at the same address.
erase_disk() { rm -rf --one-file-system "${SANDBOX:?}/${1:?}" "$SANDBOX/.disks/$1"; }

# partition MACHINE: the switch drops all packets between this machine and the others, except `one`. `reconnect` ends that.
partition() { filter_port --insert "$1"; }
reconnect() { filter_port --delete "$1"; }

filter_port() {
  local direction
  echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables
  for direction in in out; do
    iptables "$1" FORWARD --match physdev --physdev-is-bridged "--physdev-$direction" "to-$2" --jump DROP
  done
}
