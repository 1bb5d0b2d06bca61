#!/usr/bin/env bash
# `engram node --join`: who may join, and the network between two nodes.
. "$(dirname "$0")/pods.sh"
begin_suite "two nodes" "$@"

join=(engram node --data-dir two --join https://192.0.2.1:6443)
refuses() { prints "$1" on two timeout 60 "${@:2}"; }
# Only engram gets the wrong time: Go's programs ask the kernel.
cc -shared -fPIC -o wrong-clock.so "$cluster/node/wrong-clock.c"
with_clock=(env "LD_PRELOAD=$PWD/wrong-clock.so")

check_refusals() {
  local old token
  old=$(engram node token --ttl 10s) token=$(engram node token)
  holds_now "a name that is taken is refused" \
    refuses 'another machine is the node "one"' "${join[@]}" --token "$token" --node-name one
  holds_now "a name of the API servers is rejected" refuses 'servers use the name' "${join[@]}" --token "$token" --node-name localhost
  holds_now "the node with the taken name has an event" prints 'NodeNameTaken.*192.0.2.2' kubectl describe node one
  holds_now "a machine whose clock is an hour off is refused" \
    refuses 'clock is 3... s behind' "${with_clock[@]}" CLOCK_SECONDS=-3600 "${join[@]}" --token "$token"
  holds_now "another machine's address is refused" \
    refuses 'not an address of this machine' "${join[@]}" --token "$token" --node-ip 192.0.2.1
  soon prints NotFound kubectl -n kube-system get secret "bootstrap-token-${old%%.*}"
  holds_now "an old token is refused" refuses 'has expired' "${join[@]}" --token "$old"
  holds_now "a flag that the kubelet refuses ends the start" \
    refuses 'kubelet exited.*unknown flag: --nonsense' "${join[@]}" --token "$token" --kubelet-arg=--nonsense
  holds_now "the refused machine is unchanged" is_as_before two
}

check_network() {
  local a b
  web web-a "nodeName: one"
  web web-b "nodeName: two"
  kubectl create service nodeport web --tcp=80 --node-port=30080 >/dev/null
  soon ready web-a web-b
  a=$(field pod/web-a .status.podIP) b=$(field pod/web-b .status.podIP)
  holds "a pod reaches a pod of the second node, with its own address" prints "^$a$" answers web-a "$b/cgi-bin/caller"
  holds "and the other way round" prints "^$b$" answers web-b "$a/cgi-bin/caller"
  holds "the second node has DNS and Services" prints '^web-a web-b$' answers web-b web
  holds "its NodePort leads to a pod of the first" prints web-a fetch 192.0.2.2:30080
  holds "the first one's NodePort leads to a pod of the second" prints web-b on two curl -sm 3 192.0.2.1:30080
  web outside "nodeName: one, hostNetwork: true"
  holds "outside the pods' network, a pod has its node's address" prints '^192.0.2.2$' answers web-b 192.0.2.1/cgi-bin/caller
}

# Follows "Replace the folder's CA" in docs/reference/certificates.md.
check_new_ca() {
  local folder=one/kubernetes
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=new-ca -keyout new.key -out new.crt 2>/dev/null
  cat new.crt $folder/ca.crt >both.crt
  mv both.crt $folder/ca.crt
  mv new.key $folder/ca.key
  holds "the server has a certificate of the new CA" curl --max-time 3 --cacert new.crt https://192.0.2.1:6443/version
  cp new.crt $folder/ca.crt
  soon kubectl -n kube-public delete configmap cluster-info
  stop_node one
  rm -r one/node/pki
  start_cluster
  stop_node two
  holds_now "a node with the old CA is told how to join again" refuses 'another cluster.*remove .*pki' "${join[@]}"
  rm -r two/node/pki
  (soon approve_pending) &
  join_node two
  holds "with the new CA, the first node runs its pod" prints '^web-a web-b$' answers web-a web
  holds "and so does the second" prints '^web-a web-b$' answers web-b web
  holds "the API server reaches the second kubelet" kubectl exec web-b -- true
}
approve_pending() { kubectl get csr | awk '/client-kubelet.*Pending/ {print $1}' | xargs kubectl certificate approve; }

check_leaving() {
  stop_node two
  PATIENCE=10 holds "a stopped node leaves nothing on its machine" is_as_before two
  on two "${with_clock[@]}" CLOCK_SECONDS=120 engram node --data-dir two >two.log 2>&1 &
  nodes[two]=$!
  holds "it starts again without a token, and its pod comes back" prints '^web-a web-b$' answers web-b web
  holds "a clock that is off is an event" prints 'ClockDiffers.*clock is 1.. s ahead' kubectl describe node two
  stop_node two
  holds_now "the first node has a route to the second" prints 'via 192.0.2.2 ' ip route
  kubectl delete node two >/dev/null
  holds "the route goes with the node" fails prints 'via 192.0.2.2 ' ip route
}

start_cluster
add_machine two
remember_machine two
soon on two curl --max-time 3 --cacert one/kubernetes/ca.crt https://192.0.2.1:6443/version
check_refusals
join_node two --kubelet-arg max-pods=77 --kubelet-arg --node-labels --kubelet-arg a=b
holds_now "a kubelet's flag needs no dashes" prints '^77b$' field node/two '.status.capacity.pods}{.metadata.labels.a'
holds_now "the second node is ready" prints '^two *Ready' kubectl get nodes
holds_now "it asked for its client certificate with a token" \
  test "$(kubectl get csr | grep -c 'client-kubelet *system:bootstrap:.*Issued')" = 1
holds_now "it asked for its serving certificate as a node" prints 'kubelet-serving *system:node:two.*Issued' kubectl get csr
for machine in one two; do load_image "$(busybox_image)" $machine; done
check_network
check_new_ca
check_leaving
