#!/usr/bin/env bash
# The store for arm64, under qemu-user with glibc 2.28, in a cluster with members on x86-64.
# qemu keeps the memory order of x86-64, so this suite finds no missing barrier.
. "$(dirname "$0")/../cluster/checks.sh"
suite="arm64"
if ! in_sandbox; then
  [ "$(uname -m)" = x86_64 ] || not_run "a mixed cluster needs an x86-64 machine"
  "$root/build/fetch.sh" qemu-user
  "$root/build/ready.sh" build/binary.sh "${ENGRAM_BUILD:-dev}" --for aarch64
  exec "$cluster/sandbox.sh" "$(realpath "$0")"
fi
begin_suite "$suite"

endpoints=127.0.0.1:23791,127.0.0.1:23792,127.0.0.1:23793
qemu=("$ENGRAM_CACHE/qemu-user/usr/bin/qemu-aarch64-static" -cpu cortex-a72 -L "$ENGRAM_CACHE/toolchain/aarch64/sysroot")
export ETCDCTL_COMMAND_TIMEOUT=60s ETCDCTL_DIAL_TIMEOUT=20s
declare -A members=()

on_arm64() { "${qemu[@]}" "$root/bin/aarch64/engram" "$@"; }
ctl() { engram ctl --endpoints="127.0.0.1:2379$1" "${@:2}"; }

# start_member NUMBER arm64|x86-64
start_member() {
  local program=(engram) url=https://127.0.0.1:2380
  [ "$2" != arm64 ] || program=("${qemu[@]}" "$root/bin/aarch64/engram")
  "${program[@]}" server --name="m$1" --initial-cluster="m1=${url}1,m2=${url}2,m3=${url}3" --peer-auto-tls \
    --{listen,initial-advertise}-peer-urls="$url$1" --{listen,advertise}-client-urls="http://127.0.0.1:2379$1" \
    --heartbeat-interval=500 --election-timeout=5000 --snapshot-count=10 >>"m$1.log" 2>&1 &
  members[$1]=$!
}

kill_member() { kill -KILL "${members[$1]}" && { wait "${members[$1]}" || true; } 2>/dev/null; }
make_leader() { engram ctl --endpoints=$endpoints move-leader "m$1"; }
passes_the_check() { "$root/bin/engram-harness" check --endpoints $endpoints --seconds 10; }
has_received_a_snapshot() { grep 'applied snapshot' "m$1.log"; }

have_one_hash() {
  local hashes
  hashes=$(engram ctl --endpoints=$endpoints endpoint hashkv -w json | grep -oP '"hash":\s*\d+') || return
  [ "$(uniq -c <<<"$hashes" | awk '{ print $1 }')" = 3 ]
}

# gauge NUMBER NAME
gauge() { curl -s "127.0.0.1:2379$1/metrics" | awk -v name="$2" '$1 == name { printf "%d", $2 }'; }

# write_past LEADER INDEX: succeeds once the leader has purged that entry of its log.
write_past() {
  engram bench put --endpoints="127.0.0.1:2379$1" --clients=1 --seconds=3 --keys=1 --value-bytes=200000 --random-percent=0
  [ "$(gauge "$1" engram_raft_cut_index)" -gt "$2" ]
}

# fall_behind LEADER NUMBER arm64|x86-64: restarts a member when it needs a snapshot.
fall_behind() {
  soon make_leader "$1"
  kill_member "$2"
  soon write_past "$1" "$(gauge "$1" engram_raft_last_log_index)"
  start_member "${@:2}"
}

holds_now "the binary is for arm64" prints linux/arm64 "${qemu[@]}" -0 etcd "$root/bin/aarch64/engram" --version
start_member 1 arm64
start_member 2 x86-64
start_member 3 x86-64
holds "the members form a cluster over TLS" engram ctl --endpoints=$endpoints endpoint health
soon make_leader 2
holds_now "the guarantees hold with a follower on arm64" passes_the_check
soon make_leader 1
holds_now "and with the leader on arm64" passes_the_check
holds "all members have the same hash" have_one_hash

fall_behind 1 2 x86-64
holds "a member on x86-64 installs a snapshot from arm64" has_received_a_snapshot 2
fall_behind 2 1 arm64
holds "and a member on arm64 one from x86-64" has_received_a_snapshot 1
holds "the hashes are still equal" have_one_hash

soon ctl 1 put last acknowledged
for number in 1 2 3; do kill_member $number; done
start_member 1 x86-64
start_member 2 arm64
holds "after a crash, each opens the other's data directory" prints acknowledged ctl 2 get last
start_member 3 x86-64
holds "with the same hash" have_one_hash
holds_now "and no member has raised an alarm" test -z "$(ctl 1 alarm list -w simple)"

holds_now "arm64 saves a snapshot" on_arm64 ctl --endpoints=127.0.0.1:23792 snapshot save saved.db
holds_now "which etcdutl restores, with its checksum" etcdutl snapshot restore saved.db --data-dir restored
# Order: etcdutl changes the file that it hashes.
hash=$(on_arm64 util hashkv saved.db -w json | grep -oP '"hash":\d+')
holds_now "and from which both compute the same hash" prints "$hash," etcdutl hashkv saved.db -w json
