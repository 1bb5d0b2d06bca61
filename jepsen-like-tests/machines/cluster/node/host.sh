#!/usr/bin/env bash
# A node fits its machine: the versions of its programs, containerd 2, and the kubelet's folder.
# shellcheck source=jepsen-like-tests/machines/cluster/node/pods.sh
. "$(dirname "$0")/pods.sh"
begin_suite "node and machine" "$@"
old_release=${RELEASE_0_2:-$ENGRAM_CACHE/release-0-2/engram}

# mock FILE OUTPUT
mock() { printf '#!/bin/sh\necho '\''%s'\''\n' "$2" | install -D /dev/stdin "$1"; }
try_join() { on two env "PATH=$SANDBOX/mocks:$PATH" timeout 30 engram node --join https://192.0.2.1:6443 --token "$token" --data-dir two; }

# rejects PROGRAM VERSION MESSAGE
rejects() {
  mock "mocks/$1" "$2"
  holds_now "$1 is rejected if it prints $2" prints "$3" try_join
  rm "mocks/$1"
}

start_counter() {
  load_image "$(busybox_image)" "$1"
  pod "counter-$1" "echo start >>/data/starts; $idle" "nodeName: $1, volumes: [{name: data, emptyDir: {}}]" \
    "volumeMounts: [{name: data, mountPath: /data}]"
  soon has_starts "$1" 1
}
has_starts() { prints "^$2\$" inside "counter-$1" 'wc -l </data/starts'; }
has_standard_path() { on "$1" sh -c 'grep start /var/lib/kubelet/pods/*/volumes/*/data/starts'; }

check_containerd_2() {
  holds_now "the node runs containerd 2" prints '^containerd://2' field node/one .status.nodeInfo.containerRuntimeVersion
  holds_now "it loads an image on overlayfs" prints '^loaded localhost/busybox:1$' engram node load-image "$(busybox_image)"
  kubectl create service clusterip web --tcp=80 >/dev/null
  web web-a
  holds "a pod reaches its Service" prints '^web-a$' answers web-a web
  holds_now "the NRI socket of the machine's own containerd is left alone" test ! -e /run/nri
}

check_standard_path() {
  local volume
  start_counter one
  holds_now "volumes are below /var/lib/kubelet" has_standard_path one
  holds_now "no volume is mounted twice" fails grep " $SANDBOX/one/node/kubelet/" /proc/self/mountinfo
  volume=/var/lib/kubelet/plugins/driver
  pod driver "mkdir $volume && mount -t tmpfs tmpfs $volume; $idle" "volumes: [{name: kubelet, hostPath: {path: /var/lib/kubelet}}]" \
    "securityContext: {privileged: true}, volumeMounts: [{name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}]"
  holds "the kubelet sees what a pod mounts there, as CSI drivers do" mountpoint $volume
}

check_versions() {
  rejects containerd 'containerd github.com/containerd/containerd 1.4.13~ds1' 'install containerd 1.6 to 2.x, .* has version 1.4$'
  rejects containerd 'containerd github.com/containerd/containerd/v3 v3.0.0' 'has version 3.0$'
  rejects runc 'runc version 1.0.0~rc93' 'install runc 1.1 or newer'
  rejects kubelet 'Kubernetes v1.9.0' 'install the package engram-node or kubelet 1.37'
  mock plugins/bridge '{"supportedVersions": ["0.4.0"]}'
  touch plugins/{host-local,loopback,portmap}
  on two sh -c 'mount -t tmpfs tmpfs /opt/cni 2>/dev/null; mount --bind plugins /usr/lib/cni'
  holds_now "old CNI plugins are rejected" prints 'install CNI plugins 1.0 or newer' try_join
  on two umount /usr/lib/cni
  holds_now "these attempts wrote nothing" test ! -e two
  rejects kubelet 'Kubernetes v1.38.0' 'install kubelet 1.34 to 1.37, or upgrade the servers first'
  rejects kube-proxy 'Kubernetes v1.33.5+build' 'install kube-proxy 1.34 to 1.37$'
  holds_now "no attempt registered a node" fails kubectl get node two
}

check_foreign_folder() {
  on two install -D /dev/null /var/lib/kubelet/pods/other
  join_node two
  holds_now "another kubelet's folder is reported" grep 'may belong to another kubelet' two.log
  start_counter two
  holds_now "it is not used" fails has_standard_path two
  stop_node two
  holds_now "its files stay" on two test -e /var/lib/kubelet/pods/other
}

kill_node() {
  on "$1" xargs --arg-file=/run/engram/node.pid kill -KILL
  wait "${nodes[$1]}" 2>/dev/null || true
  soon fails on "$1" pgrep -x 'kubelet|kube-proxy|containerd'
}

check_deleted_data() {
  on two rm -r two /var/lib/kubelet/pods
  kubectl delete node two >/dev/null
  join_node two --node-name killed
  kill_node two
  on two rm -r two
  kubectl delete node killed >/dev/null
  join_node two --node-name new
  holds_now "the mount of a killed and deleted node is replaced" on two test -d /var/lib/kubelet/pods
  stop_node two
}

check_released_node() {
  mkdir released && ln -s "$old_release" released/engram
  PATH=$SANDBOX/released:$PATH join_node three
  start_counter three
  kill_node three
  PATH=$ENGRAM_CACHE/containerd-2:$PATH join_node three
  holds "a pod of release 0.2.0 keeps running, under containerd 2" has_starts three 1
  holds_now "its node keeps its path" fails has_standard_path three
  stop_node three
  touch three/node/kubelet/.standard-path
  PATH=$ENGRAM_CACHE/containerd-2:$PATH join_node three
  holds "the pod keeps its volume when the node changes to the standard path" has_starts three 2
  holds_now "the volume is then below /var/lib/kubelet" has_standard_path three
  stop_node three
}

add_machine two
add_machine three
mkdir -p layers/{lower,upper,work}
mount --mkdir -t overlay -o lowerdir=layers/lower,upperdir=layers/upper,workdir=layers/work overlay one
remember_machine one
PATH=$ENGRAM_CACHE/containerd-2:$PATH start_cluster --node-name one
token=$(engram node token)
PATH=$ENGRAM_CACHE/containerd-2:$PATH check_containerd_2
check_standard_path
check_versions
check_foreign_folder
check_deleted_data
check_released_node
stop_node one
PATIENCE=10 holds "nothing stays mounted or running" is_as_before one
