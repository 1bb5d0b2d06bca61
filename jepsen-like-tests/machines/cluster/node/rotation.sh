#!/usr/bin/env bash
# Three servers and a worker rotate all their keys, while a client that knows only the first CA keeps sending requests.
. "$(dirname "$0")/pods.sh"
# shellcheck source=jepsen-like-tests/machines/cluster/servers.sh
. "$cluster/servers.sh"
begin_suite "key rotation" "$@"

container() { field pod/web-w '.status.containerStatuses[0].containerID'; }
generation() { jq .generation "$1/keyring.json"; }

# send_requests TOKEN POD-ADDRESS: writes through each server and calls the pod, until the file `done` exists.
send_requests() {
  local server
  until [ -e "done" ]; do
    for server in s1 s2 s3; do
      fetch --max-time 30 --cacert first-ca.crt -H "Authorization: Bearer $1" -H 'Content-Type: application/json' -o /dev/null \
        -w '%{http_code}\n' -d '{"metadata": {"generateName": "load-"}}' "$(url_of $server)/api/v1/namespaces/default/secrets" || true
    done
    on w curl --silent --max-time 30 -o /dev/null -w '%{http_code}\n' "http://$2" || true
    sleep 0.3
  done
}

# A node that does not confirm the new CAs must hold the rotation back, because the next stage would lock it out.
rotate_with_a_slow_node() {
  local rotation
  signal_engram w STOP
  cluster_on s2 rotate ca --yes >rotation.log 2>&1 &
  rotation=$!
  holds "the rotation waits for the node" grep 'have not confirmed the current CAs: w' rotation.log
  holds_now "the new CAs sign nothing meanwhile" test "$(generation s1)" = 2
  signal_engram w CONT
  # nsenter stops itself when its child stops.
  kill -CONT "$(pgrep --parent "${nodes[w]}")"
  wait $rotation || cat rotation.log
  holds_now "the CAs are rotated" grep 'is complete' rotation.log
}

start_servers s1 s2 s3
join_worker w
# This file follows the rotation, unlike a copy.
export KUBECONFIG=$SANDBOX/s1/kubeconfig
load_image "$(busybox_image)" w
web web-w
soon ready web-w
soon prints . field node/w '.metadata.annotations.engram\.dev/ca-bundle'
before=$(container)
cp s1/pki/kubernetes-ca.crt first-ca.crt
kubectl create rolebinding load --clusterrole=cluster-admin --serviceaccount=default:default >/dev/null
send_requests "$(kubectl create token default)" "$(field pod/web-w .status.podIP)" >codes 2>&1 &
load=$!

began=$SECONDS
rotate_with_a_slow_node
echo "the rotation of the CAs took $((SECONDS - began)) s"
holds_now "the encryption key is rotated" cluster_on s3 rotate encryption-key --yes
holds_now "a new key signs tokens" cluster_on s1 rotate service-account-key --yes --pause
touch "done"
wait $load
holds_now "none of $(wc -l <codes) requests failed" prints '^200 201$' sh -c 'sort -u codes | xargs'

holds_now "the old key for tokens is retired" cluster_on s1 rotate service-account-key --yes --grace 0s
holds_now "the pod was not restarted" test "$(container)" = "$before"
holds "the pod trusts the new CA" prints "$(sed -n 2p s1/pki/kubernetes-ca.crt)" inside web-w 'cat /var/run/secrets/*/*/ca.crt'
kubectl create service clusterip web --tcp=80 >/dev/null
holds "the node serves a new Service" prints '^web-w$' answers web-w web
stop_engram w
start_engram w
holds "the node works after a restart" inside web-w true
