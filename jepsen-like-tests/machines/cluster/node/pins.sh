#!/usr/bin/env bash
# The pods on a server keep DNS through its restart, and a new worker keeps its loaded images at the kubelet's default thresholds.
# shellcheck source=jepsen-like-tests/machines/cluster/node/pods.sh
. "$(dirname "$0")/pods.sh"
# shellcheck source=jepsen-like-tests/machines/cluster/servers.sh
. "$cluster/servers.sh"
begin_suite "node pins and DNS" "$@"

count_calls() { grep -c web-a out/calls.log; }
has_calls() { [ "$(count_calls)" -ge "$1" ]; }
images() { on w ctr --address /run/engram/containerd.sock --namespace k8s.io images "$@"; }
has_pressure() { prints "^$1\$" field node/w '.status.conditions[?(@.type=="DiskPressure")].status'; }

check_dns() {
  kubectl create service clusterip web --tcp=80 >/dev/null
  web web-a
  soon prints '^web-a$' answers web-a web
  pod client 'trap exit TERM; while sleep .1; do timeout 5 wget -qO- web.default.svc.cluster.local. || echo lost; done >>/out/calls.log 2>&1' \
    "volumes: [{name: out, hostPath: {path: $SANDBOX/out}}]" 'volumeMounts: [{name: out, mountPath: /out}]'
  # These calls take over 10 s. A kubelet that starts marks a younger container as not ready until it has probed it.
  soon has_calls 100
  stop_engram s QUIT
  soon has_calls $(($(count_calls) + 20))
  start_engram s
  soon has_calls $(($(count_calls) + 20))
  holds_now "a server's pods lose no call by name in its restart" fails grep lost out/calls.log
}

check_warning() {
  printf '#!/bin/sh\necho containerd github.com/containerd/containerd 1.6.20~ds1\n' | install -D /dev/stdin old/containerd
  holds_now "load-image warns if containerd ignores pins" \
    prints 'ignores pins' on s env "PATH=$SANDBOX/old:$PATH" engram node load-image "$(busybox_image)"
}

check_pins() {
  local name
  add_machine w
  on w mount --mkdir -t tmpfs -o size=500m,mode=700 tmpfs w
  join_worker w --kubelet-arg=minimum-image-ttl-duration=1s
  holds_now "a new worker has the default thresholds" prints '"imageGCHighThresholdPercent":85' \
    kubectl get --raw /api/v1/nodes/w/proxy/configz
  holds_now "half a GiB of free space is no pressure" has_pressure False
  for name in kept unpinned; do
    make_image "$name.tar" "localhost/$name:1" busybox -- "$name"
    holds_now "load-image loads $name without a warning" fails prints 'ignores pins' on w engram node load-image "$name.tar"
  done
  images label localhost/unpinned:1 io.cri-containerd.pinned= >/dev/null
  on w fallocate --length 440M w/filler
  holds "a disk that is 88 % full is under pressure" has_pressure True
  holds "the kubelet removes an image without a pin" fails prints unpinned images list --quiet
  holds_now "it keeps the loaded image" prints localhost/kept:1 images list --quiet
}

mkdir out
# The disk of the machine that runs the suite may be fuller than the default thresholds allow.
init_server s --node '--kubelet-arg=eviction-hard=memory.available<100Mi'
check_warning
check_dns
PATH=$ENGRAM_CACHE/containerd-2:$PATH check_pins
