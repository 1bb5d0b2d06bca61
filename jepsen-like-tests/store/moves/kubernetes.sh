#!/usr/bin/env bash
# Moves the store of a kube-apiserver from etcd to Engram, back, and to Engram again, while a Deployment rolls and a lock is held.
#
# KUBERNETES_BIN names a folder with another release of kube-apiserver.
set -euo pipefail
engram=$(realpath "${ENGRAM_BIN:-bin/engram}")
PATH=${KUBERNETES_BIN:+$KUBERNETES_BIN:}${ENGRAM_CACHE:-$HOME/.cache/engram}/peers/bin:$PATH
folder=$(mktemp -d) host=127.42.$((RANDOM % 250)).1 passed=0
cd "$folder"

finish() {
  local failed=$(($? != 0))
  jobs -p | xargs -r kill -KILL 2>/dev/null || true
  wait 2>/dev/null
  if [ "$failed" = 0 ]; then rm -rf "$folder"; else echo "the logs are kept in $folder"; fi
  echo "suite moves, Kubernetes: $passed passed, $failed failed"
}
trap finish EXIT

holds() {
  "${@:2}" || { echo "FAILED: $1" && exit 1; }
  passed=$((passed + 1))
}

soon() {
  for _ in {1..240}; do
    if "$@" &>/dev/null; then return; fi
    sleep 0.5
  done
  "$@"
}

store_flags() {
  printf '%s\n' --{listen,advertise}-client-urls="http://$host:$1" --listen-peer-urls="http://$host:$(($1 + 1))" \
    --data-dir="data$1" --initial-cluster-token="$1"
}

# start_apiserver STORE-PORT PORT
start_apiserver() {
  kube-apiserver --etcd-servers="http://$host:$1" --bind-address="$host" --secure-port="$2" --cert-dir=. --token-auth-file=tokens \
    --advertise-address="$host" --endpoint-reconciler-type=none --service-cluster-ip-range=10.0.0.0/24 --etcd-compaction-interval=20s \
    --service-account-issuer=test --service-account-key-file=key --service-account-signing-key-file=key &>"apiserver$2.log" &
  kubectl config set-cluster test --server="https://$host:$2" --insecure-skip-tls-verify >/dev/null
  soon kubectl get --raw /readyz
}

ctl() { "$engram" ctl --endpoints="$host:24379" "$@"; }

roll() {
  until [ -e stop ]; do
    kubectl set image deployment/web "web=web:$RANDOM"
    kubectl rollout status deployment/web --timeout=120s
  done
}

# Prints the counters of failed requests, and of watch caches that had to list again.
count_failures() {
  kubectl get --raw /metrics |
    grep -E '^(etcd_request_errors_total|apiserver_watch_cache_initializations_total|apiserver_request_total.code="(5..|410)")'
}

export KUBECONFIG=$folder/kubeconfig
openssl genrsa -out key 2048 2>/dev/null
echo 'secret,admin,1,system:masters' >tokens
for line in 'set-credentials test --token=secret' 'set-context test --cluster=test --user=test' 'use-context test'; do
  xargs kubectl config <<<"$line" >/dev/null
done
mapfile -t flags < <(store_flags 22379)
etcd "${flags[@]}" &>etcd.log &
start_apiserver 22379 26443
first=$!
kubectl create deployment web --image=web:0 --replicas=6

mapfile -t flags < <(store_flags 24379)
"$engram" server "${flags[@]}" --follow="http://$host:22379" --forward-writes &>engram.log &
soon ctl follow status --wait
start_apiserver 24379 26444
"$engram" controllers --kubeconfig="$KUBECONFIG" &>controllers.log &
etcdctl --endpoints="$host:24379" lock --ttl=5 move-lock &>lock.log &
holder=$!
kubectl get pods --watch &>watch.log &
watcher=$!
roll &>roll.log &
roller=$!
soon grep successfully roll.log
count_failures >before
holds "the switch waits for the first API server" grep -q 'other clients use the source' <(ctl follow switch 2>&1)
kill "$first" && wait "$first"

for step in switch 'switch --back' switch 'finish --yes'; do
  read -ra words <<<"$step"
  holds "$step" ctl follow "${words[@]}"
  # Each phase lasts twice the lock's TTL, so that a missed renewal loses the lock.
  sleep 10
done
touch stop
holds "every rollout has succeeded" wait "$roller"
holds "no request has failed, and no watch has expired" diff before <(count_failures)
holds "the watch of kubectl is still open" kill -0 "$watcher"
holds "the holder of the lock still runs" kill -0 "$holder"
holds "and has its lock" grep -qF "$(head -n 1 lock.log)" <(ctl get --prefix move-lock/)
echo "$(grep -c successfully roll.log) rollouts"
