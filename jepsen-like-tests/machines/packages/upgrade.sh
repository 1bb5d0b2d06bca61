#!/usr/bin/env bash
# Upgrades three servers and two workers from the packages of the last release, under the drill's workload and a checked history.
# Then it shuts a worker down, cuts a server off, and follows the advice of `status` as it is printed.
# shellcheck source=jepsen-like-tests/machines/cluster/drill/workload.sh
. "$(dirname "$0")/../cluster/drill/workload.sh"
# shellcheck source=jepsen-like-tests/machines/cluster/drill/history.sh
. "$cluster/drill/history.sh"
# shellcheck source=jepsen-like-tests/machines/cluster/drill/advice.sh
. "$cluster/drill/advice.sh"
# shellcheck source=jepsen-like-tests/machines/packages/steps.sh
. "$(dirname "$0")/steps.sh"
# shellcheck source=jepsen-like-tests/machines/packages/last_release.sh
. "$here/last_release.sh"
prepare "packages, upgrade"
busybox_image >/dev/null
enter_sandbox deb node
# The CoreDNS of 0.3.0 ends with its node.
gap_seconds_max=10
# The advice must work with the packaged programs alone.
advice_path=/usr/bin:/usr/sbin

start_last_release() {
  local machine
  for machine in "${servers[@]}" "${workers[@]}"; do
    add_old_machine "$machine" --tls-san only-s1.example
    ln -s ../../debian/var/log/drill ".disks/$machine/var/log/drill"
  done
  use_server s1
  deploy_workload /usr/bin/engram
}

# Prints the seconds from the first to the last lost request, counting both.
measure_gap() {
  service_results "${workers[@]}" | marked_requests | awk '/^lost/ {print substr($3, 1, 8)}' | date -f - +%s | sort -n |
    awk 'NR == 1 {first = $1} END {print NR ? $1 - first + 1 : 0}'
}

check_upgrade() {
  begin_fault "$1"
  describe_workers "${workers[@]}" | grep -o 'containerd://.*' >containers
  start_history
  holds_now "apt upgrades $1" install_on "$1" new
  check_healthy "the cluster is healthy again"
  check_undisturbed
  check_history
  holds_now "all containers kept running" diff containers <(describe_workers "${workers[@]}" | grep -o 'containerd://.*')
  holds_now "calls by name failed for $(measure_gap) s" test "$(measure_gap)" -le $gap_seconds_max
}

check_next_upgrade() {
  local before
  before=$(on w1 cat /run/engram/node.pid)
  mark_requests
  holds_now "apt replaces the packages of w1 again" on w1 apt-get install --reinstall -y ./new/engram{,-node}_*.deb
  holds_now "its node has restarted" fails is "$before" on w1 cat /run/engram/node.pid
  check_healthy "the cluster is healthy again"
  holds_now "no call was lost, also on w1" is 0 measure_gap
}

status_on() { engram_on "$1" cluster status "${@:2}"; }

# systemd becomes systemd-shutdown once all units have stopped. That program can wait for minutes for a process that `on` has started.
has_stopped_units() { ! grep -qx systemd "/proc/$(first_process "$1")/comm"; }

check_shutdown() {
  kubectl run slow --image=localhost/drill:1 --override-type=strategic --overrides='{"spec": {"nodeName": "w2",
    "volumes": [{"name": "out", "hostPath": {"path": "/srv"}}], "terminationGracePeriodSeconds": 60,
    "containers": [{"name": "slow", "volumeMounts": [{"name": "out", "mountPath": "/out"}]}]}}' \
    -- sh -c 'trap "sleep 15; wget -qO /out/saved web-w1/hostname; exit" TERM; sleep 9999 & wait' >/dev/null
  soon kubectl wait pod/slow --for=condition=Ready
  holds_now "systemd leaves the pods to the node in a shutdown" \
    fails prints shutdown.target on w2 systemctl show --property=Conflicts 'kubepods*'
  on w2 systemctl --no-block exit
  soon has_stopped_units w2
  holds_now "in a shutdown of its machine, a pod has its grace period, DNS and the network" grep web-w1 .disks/w2/debian/srv/saved
  soon find_advice s1 'delete node'
  holds_now "the advice for a lost worker runs, with the packaged kubectl" follow s1 "$(find_advice s1 'delete node')"
}

check_replacement() {
  partition s3
  add_debian s4
  soon install_on s4 new
  soon find_join s1
  holds_now "the advice for a server that is cut off runs" follow s4 "$(<last.log)"
  holds "the cluster is healthy afterwards" engram_on s1 cluster status
}

mkdir old new
cp "$ENGRAM_CACHE"/last-packages/*.deb old
cp "$dist"/*.deb new
start_last_release
check_upgrade s1
holds "doctor reports the unfinished upgrade" prints 'WARNING *versions' engram_on s1 doctor --local
for machine in "${servers[@]:1}" "${workers[@]}"; do check_upgrade "$machine"; done
use_server s1
holds "status reports the setting in which the servers differ" prints tls-san engram_on s2 cluster status
holds_now "no server has taken it over" fails kubectl --server "$(url_of s2)" --tls-server-name only-s1.example version
holds_now "one command gives it to all servers" follow s1 "$(find_advice s1 'settings apply')"
holds "it takes effect" kubectl --server "$(url_of s2)" --tls-server-name only-s1.example version
check_next_upgrade
check_shutdown
check_replacement
