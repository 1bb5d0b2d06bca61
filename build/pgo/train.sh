#!/usr/bin/env bash
# Runs a broad mix of workloads on $ENGRAM_BIN, so that the profile does not favour the published benchmarks. Needs openssl,
# the programs of the suites in bin/, and the real etcdctl and Kubernetes programs.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
etcdctl=${ENGRAM_PEERS:-$ENGRAM_CACHE/peers/bin}/etcdctl
work=$(mktemp -d)
members=()
trap 'stop_members; rm -rf "$work"' EXIT

# A process writes its counts only when it exits by itself.
stop_members() {
  [ ${#members[@]} -gt 0 ] || return 0
  kill "${members[@]}" || true
  wait "${members[@]}" || true
  members=()
  rm -rf "$work/data"
}

# start_members COUNT SCHEME [FLAG...]: starts a cluster, and points clients at all of its members.
start_members() {
  local count=$1 url=$2://127.0.0.1 cluster='' endpoints='' i
  for ((i = 1; i <= count; i++)); do cluster+=",m$i=$url:2380$i" endpoints+=",$url:2379$i"; done
  for ((i = 1; i <= count; i++)); do
    "$ENGRAM_BIN" server --name "m$i" --data-dir "$work/data/m$i" --initial-cluster "${cluster#,}" \
      --{listen,advertise}-client-urls="$url:2379$i" --{listen,initial-advertise}-peer-urls="$url:2380$i" \
      "${@:3}" &>"$work/m$i.log" &
    members+=($!)
  done
  export ETCDCTL_ENDPOINTS=${endpoints#,}
  for _ in {1..60}; do
    if "$etcdctl" endpoint health &>/dev/null; then return; fi
    sleep 1
  done
  tail "$work"/m*.log >&2
  return 1
}

# The load generator's own counts are not wanted.
load() {
  local report
  report=$(LLVM_PROFILE_FILE=$work/client.ignored "$ENGRAM_BIN" bench --seconds 2 "$@") && return
  echo "$report" >&2
  return 1
}

train_without_tls() {
  echo "profile: $1 member(s) without TLS" >&2
  # A fast machine fills the default quota with the large values.
  start_members "$1" http --auto-compaction-mode revision --auto-compaction-retention 10000 --quota-backend-bytes $((64 << 30))
  local shape call
  for shape in 256:20000 8192:2000 200000:50; do
    local keys=(--value-bytes "${shape%:*}" --keys "${shape#*:}" --prefix "/${shape%:*}/")
    load put "${keys[@]}" --clients 8
    [ "${shape%:*}" -gt 10000 ] || load fill "${keys[@]}"
    for call in put get page; do load "$call" "${keys[@]}" --clients $((${shape%:*} > 10000 ? 4 : 64)); done
    load cas "${keys[@]}" --clients 8 --watchers 4
  done
  load put --clients 1
  load renew
  "$etcdctl" compaction --physical "$("$etcdctl" put last 1 -w fields | sed -n 's/^"Revision" : //p')"
  ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS%%,*} "$etcdctl" snapshot save "$work/snapshot.db" &>/dev/null
  stop_members
}

# Go's client frames its requests differently from Engram's load generator.
train_with_tls() (
  echo "profile: 3 members with mutual TLS, authentication and Go's client" >&2
  trap stop_members EXIT
  local new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 1)
  "${new[@]}" -subj /CN=ca -keyout "$work/ca.key" -out "$work/ca.crt" 2>/dev/null
  "${new[@]}" -subj /CN=root -keyout "$work/key" -out "$work/crt" -CA "$work/ca.crt" -CAkey "$work/ca.key" \
    -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1 2>/dev/null
  export ETCDCTL_CACERT=$work/ca.crt ETCDCTL_CERT=$work/crt ETCDCTL_KEY=$work/key
  start_members 3 https --{,peer-}client-cert-auth --{,peer-}trusted-ca-file="$work/ca.crt" \
    --{,peer-}cert-file="$work/crt" --{,peer-}key-file="$work/key"
  "$etcdctl" user add root --no-password
  "$etcdctl" user grant-role root root
  "$etcdctl" auth enable
  "$etcdctl" watch --prefix / >/dev/null 2>&1 &
  members+=($!)
  # The exit status is a verdict on the speed, which an instrumented binary need not reach.
  "$etcdctl" check perf --load l | grep -ao 'Throughput.*' || true
)

train_without_tls 1
train_without_tls 3
train_with_tls

echo "profile: every call of the store, then the API server and the controllers" >&2
bin/engram-harness diff
bin/engram-kubernetes bench --rounds=1 --replicas=200 --large-percent=10
bin/engram-kubernetes bench-controllers --pods=1000 --nodes=100 --objects=5000 --changes=10
bin/engram-kubernetes diff
