#!/usr/bin/env bash
# A worker boots before its server, and keeps DNS through restarts and changes. It returns after a restore, and stops gracefully.
#
#   operations.sh [corefile] [restarts] [runtime] [kubelet] [shutdown] [restore]     by default, all of these
# shellcheck source=jepsen-like-tests/machines/cluster/node/pods.sh
. "$(dirname "$0")/pods.sh"
# shellcheck source=jepsen-like-tests/machines/cluster/servers.sh
. "$cluster/servers.sh"
begin_suite "node operations" "$@"

resolves() { inside web-a "nslookup -type=a $1 ${3:-}" | grep "Address: $2"; }
set_corefile() { kubectl -n kube-system patch configmap coredns -p "$(jq -n --arg it "$1" '{data: {Corefile: $it}}')" >/dev/null; }
count_calls() { grep -c web-a out/calls.log; }
has_calls() { [ "$(count_calls)" -ge "$1" ]; }
loses_no_call() {
  soon has_calls $(($(count_calls) + 20))
  holds_now "no call by name is lost $1" fails grep lost out/calls.log
}

# Keeps one query in flight for as long as the file `flooding` exists, and repeats none.
flood() {
  while [ -e flooding ]; do
    exec 3<>/dev/udp/169.254.20.10/53
    printf 'id\1\0\0\1\0\0\0\0\0\0\3web\7default\3svc\7cluster\5local\0\0\1\0\1' >&3
    read -rt 5 -n 1 <&3 || echo "lost a query"
  done
}

check_corefile() {
  local corefile floods=()
  touch flooding
  for _ in 1 2 3; do
    on w bash -ec "$(declare -f flood); flood" >>out/calls.log &
    floods+=($!)
  done
  holds "the Service kube-dns responds" resolves web.default.svc.cluster.local 10.96 10.96.0.10
  corefile=$(kubectl -n kube-system get configmap coredns -o 'jsonpath={.data.Corefile}')
  set_corefile "$corefile"$'\nexample {\nhealth\nhosts {\n198.51.100.7 db.example\n}\n}'
  holds "a zone in the ConfigMap takes effect" resolves db.example 198.51.100.7
  holds_now "the resolver has no port on the machine's other addresses" fails prints '\*:\(53\|8080\) ' on w ss -lntu
  set_corefile $'. {\nmisspelled\n}'
  holds "a mistake is an event" prints 'CorefileRejected.*misspelled' kubectl describe node w
  holds_now "the last working Corefile stays" resolves db.example 198.51.100.7
  set_corefile "$corefile"
  soon fails resolves db.example 198.51.100.7
  soon prints '^1$' on w pgrep --count --runstates R,S,D --exact coredns
  rm flooding
  wait "${floods[@]}"
  loses_no_call "while the Corefile changes"
}

check_restarts() {
  stop_engram w QUIT
  start_engram w
  loses_no_call "in a restart"
  stop_engram s
  stop_engram w KILL 2>/dev/null || true
  launch_engram w node
  loses_no_call "in a crash while the server is down"
  start_engram s
  await_node w
  holds_now "the worker keeps its address" prints "$(address_of w)" field node/w .status.addresses
  kubectl create service clusterip later --tcp=80 >/dev/null
  holds "the resolver learns new Services again" resolves later.default.svc.cluster.local 10.96
}

check_runtime() {
  local ctr=(on w ctr --address /run/engram/containerd.sock --namespace k8s.io images)
  holds_now "a loaded image is pinned" prints 'busybox.*pinned=pinned' "${ctr[@]}" list
  "${ctr[@]}" label localhost/busybox:1 io.cri-containerd.pinned= >/dev/null
  echo 'plugins."io.containerd.grpc.v1.cri".containerd.runtimes.other.runtime_type = "io.containerd.runc.v2"' >other.toml
  on w install -D -t /etc/engram/containerd.d other.toml
  stop_engram w QUIT
  start_engram w
  holds_now "an image of an earlier release is pinned" prints 'busybox.*pinned=pinned' "${ctr[@]}" list
  printf 'apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {name: other}\nhandler: other' | kubectl create -f - >/dev/null
  pod other "$idle" 'runtimeClassName: other'
  holds "a pod uses a runtime from an added file" ready other
}

check_kubelet() {
  holds "doctor reaches the kubelet" prints 'OK *kubelets' on s engram ctl --local=s doctor
  on w iptables -I INPUT -p tcp --dport 10250 -j REJECT --reject-with tcp-reset
  holds "status reports a firewall before a ready kubelet" prints 'cannot reach the kubelet of w' cluster_on s status
  on w iptables -D INPUT -p tcp --dport 10250 -j REJECT --reject-with tcp-reset
}

check_shutdown() {
  pod slow 'trap "sleep 33; nslookup -type=a web.default.svc.cluster.local && echo saved >>/out/stop; exit" TERM; sleep 9999 & wait' \
    "terminationGracePeriodSeconds: 90, $volume" "lifecycle: {preStop: {exec: {command: [sh, -c, echo hook >/out/stop]}}}, $mount"
  soon ready slow
  signal_engram w TERM
  PATIENCE=25 holds "the pods of a stopping node leave their Services" prints '^False$' \
    field pod/slow '.status.conditions[?(@.type=="Ready")].status'
  wait "${nodes[w]}"
  holds_now "a pod has its hook, its grace period and DNS" prints '^hook saved$' xargs -a out/stop
  PATIENCE=10 holds "the stop leaves nothing behind" is_as_before w
  kubectl delete pod slow --force &>/dev/null
  start_engram w
  holds "the pods are ready again" ready web-a
}

check_restore() {
  cluster_on s restore early.backup --yes >/dev/null
  holds "a worker that joined after the backup registers again" prints ' Ready' kubectl get node w
  web web-b
  holds "it runs pods" ready web-b
}

volume="volumes: [{name: out, hostPath: {path: $SANDBOX/out}}]" mount='volumeMounts: [{name: out, mountPath: /out}]'
mkdir out
add_machine s
add_machine w
# As in Vagrant, the default route has an address that no other machine reaches.
on w sh -ec 'ip link add nat up type bridge; ip address add 10.0.2.15/24 dev nat; ip route replace default via 10.0.2.2
  ip route add 192.0.2.1 via 10.0.2.2'
on w mount --mkdir -t tmpfs tmpfs /etc/engram
remember_machine w
engram cluster prepare keys >/dev/null
join=(node --join "$(url_of s)" --token "$(cat keys/node-token)" --wait 5m)
launch_engram w "${join[@]}"
soon grep waiting w.log
partition w
init_server s --keys keys/keys.json
cluster_on s backup early.backup >/dev/null
reconnect w
await_node w
holds_now "the worker chooses the address that reaches the server" prints "$(address_of w)" field node/w .status.addresses
holds_now "a repeated join succeeds beside the running node" on w timeout 60 engram "${join[@]}" --data-dir w
load_image "$(busybox_image)" w
kubectl create service clusterip web --tcp=80 >/dev/null
web web-a
soon prints '^web-a$' answers web-a web
pod client 'trap exit TERM; while sleep .1; do timeout 5 wget -qO- web.default.svc.cluster.local. || echo lost; done >>/out/calls.log 2>&1' \
  "$volume" "$mount"
soon count_calls
[ $# != 0 ] || set -- corefile restarts runtime kubelet shutdown restore
for check; do "check_$check"; done
