#!/usr/bin/env bash
# What goes wrong on a node is seen in `kubectl describe`, and the node recovers.
. "$(dirname "$0")/pods.sh"
begin_suite "node faults" "$@"

check_interrupted_start() {
  engram dev --containers --nodes 3 --data-dir early >early.log 2>&1 &
  nodes[one]=$!
  soon pgrep -f '^kubelet --config'
  stop_node one
  holds_now "a start that is interrupted leaves nothing" is_as_before one
}

check_input() {
  holds_now "a second node on the machine is refused" \
    prints 'a node is already running on this machine' timeout 20 engram dev --containers --data-dir other
  holds_now "a file that is not an archive is named" prints 'cannot load /etc/hosts' engram node load-image /etc/hosts
  kubectl run missing --image=localhost/missing:1 >/dev/null
  holds "an image that does not exist is named" prints 'Failed to pull image "localhost/missing:1"' kubectl describe pod missing
}

check_programs() {
  local program
  for program in kubelet containerd kube-proxy coredns; do
    kill -KILL "$(pgrep --parent "${nodes[one]}" -x $program)"
    holds "the death of $program is an event" prints "ProgramEnded.*$program exited (signal: 9" kubectl describe node one
  done
  kubectl create service clusterip web --tcp=80 >/dev/null
  web web-b
  holds "all four work again" prints '^web-a web-b$' answers web-b web
  holds_now "a running pod was not restarted" prints '^0$' field pod/web-a '.status.containerStatuses[0].restartCount'
}

# The kubelet renews its certificate by writing a new file and moving a link to it.
check_renewal() {
  local ca=one/kubernetes/ca pki=one/node/pki
  openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout renewed.key -subj /O=system:nodes/CN=system:node:one 2>/dev/null |
    openssl x509 -req -CA $ca.crt -CAkey $ca.key -days 1 -extfile <(echo extendedKeyUsage=clientAuth) -out renewed.crt 2>/dev/null
  cat renewed.crt renewed.key >$pki/renewed.pem
  ln -sf renewed.pem $pki/kubelet-client-current.pem
  holds "the node's kubeconfig follows a renewed certificate" cmp renewed.crt $pki/node-client.crt
  holds_now "its key matches" kubectl --kubeconfig one/node/node.kubeconfig get node one
}

check_grace() {
  pod deaf "$deaf" "terminationGracePeriodSeconds: 5"
  soon ready deaf
  local began=$SECONDS
  holds_now "a pod that ignores SIGTERM is killed" kubectl delete pod deaf --timeout=90s
  holds_now "it had its grace period" test $((SECONDS - began)) -ge 5
  holds "its end is an event" prints 'Killing.*Stopping container' kubectl events --for pod/deaf
}

check_full_disk() {
  fails cp /dev/zero one/node/ballast 2>/dev/null
  holds "a full disk is a condition of the node" prints 'DiskPressure *True' kubectl describe node one
  holds "an evicted pod says why" prints 'low on resource: ephemeral-storage' kubectl describe pod web-a web-b
  rm one/node/ballast
  holds "the condition ends when there is room" prints 'DiskPressure *False' kubectl describe node one
  load_image "$(busybox_image)"
  pod last "$deaf"
  holds "pods start again" ready last
}

deaf='trap "" TERM; sleep 9999'
mount --mkdir -t tmpfs -o size=128m tmpfs one/node
remember_machine one
check_interrupted_start
start_cluster '--kubelet-arg=--eviction-hard=nodefs.available<20Mi' --kubelet-arg=--eviction-pressure-transition-period=5s
load_image "$(busybox_image)"
web web-a
soon ready web-a
check_input
check_renewal
check_programs
check_grace
check_full_disk
stop_node one
PATIENCE=10 holds "the node stops cleanly, although a pod ignores SIGTERM" is_as_before one
