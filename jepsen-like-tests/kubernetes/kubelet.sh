#!/usr/bin/env bash
# The real kubelet, with nothing but a node's rights, runs a container on `engram dev`; kubectl in that container uses its
# pod's token. Needs root, and installs Debian's containerd where there is none.
#
# Everything runs in namespaces of its own for network, mounts and processes, and ends with them.
set -euo pipefail
engram=$(realpath "${ENGRAM_BIN:-bin/engram}")
export PATH=${ENGRAM_PEERS:-${ENGRAM_CACHE:-$HOME/.cache/engram}/peers/bin}:$PATH

if [ $# = 0 ]; then
  if [ "$(id -u)" != 0 ]; then
    printf 'NOT RUN: a kubelet needs root\nsuite real kubelet: 0 passed, 0 failed\n'
    exit
  fi
  if ! type containerd runc ip openssl >/dev/null 2>&1; then
    apt-get update -qq
    apt-get install -y -qq --no-install-recommends containerd runc iproute2 openssl >/dev/null
  fi
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  unshare --net --pid --kill-child --mount-proc "$0" "$work"
  exit
fi

work=$1 passed=0
mount -t tmpfs tmpfs "$work" && cd "$work"
export HOME=$work KUBECONFIG=$work/data/kubeconfig CONTAINERD_NAMESPACE=k8s.io
trap 'failed=$(($? != 0)); [ $failed = 0 ] || tail -n 15 ./*.log
  echo "suite real kubelet: $passed passed, $failed failed"' EXIT

soon() {
  local deadline=$((SECONDS + 180))
  until "$@" >last.log 2>&1; do
    [ $SECONDS -lt $deadline ] || { echo "FAILED: $*" && exit 1; }
    sleep 0.5
  done
}
prints() { { "${@:2}" 2>&1 || true; } | tee answer.log | grep "$1"; }
holds() { soon "${@:2}" && echo "ok: $1" && passed=$((passed + 1)); }
as_node() { kubectl --kubeconfig=node.kubeconfig "$@"; }

isolate() {
  ip link set lo up
  ip address add 192.0.2.1/32 dev lo
  for folder in /run /var/lib /var/log; do mount -t tmpfs tmpfs $folder; done
  # The kubelet would change these for the whole machine: it gets copies.
  for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops} kernel/keys/root_max{keys,bytes}; do
    cat "/proc/sys/$setting" >"${setting##*/}"
    mount --bind "${setting##*/}" "/proc/sys/$setting"
  done
}

# One image serves as sandbox and as container: it sleeps unless it is given a command.
load_image() {
  mkdir root image
  # shellcheck disable=SC2046
  cp --parents /bin/{sh,sleep} $(ldd /bin/sh /bin/sleep | grep -oP '\s\K/\S+' | sort -u) root
  cp "$(command -v kubectl)" root/bin
  tar -C root -cf image/layer.tar .
  cat >image/config.json <<JSON
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": {"Cmd": ["/bin/sleep", "3600"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum image/layer.tar | cut -c1-64)"]}}
JSON
  echo '[{"Config": "config.json", "RepoTags": ["localhost/tools:1"], "Layers": ["layer.tar"]}]' >image/manifest.json
  tar -C image -c config.json manifest.json layer.tar | ctr images import --snapshotter=native - >import.log
}

start_containerd() {
  mkdir cni
  echo '{"cniVersion": "0.3.1", "name": "none", "type": "loopback"}' >cni/none.conf
  cat >containerd.toml <<TOML
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/tools:1"
restrict_oom_score_adj = true
containerd = { snapshotter = "native" }
cni = { conf_dir = "$work/cni" }
TOML
  containerd --config containerd.toml >containerd.log 2>&1 &
  soon ctr version
  load_image
}

sign_node() {
  openssl req -new -newkey rsa:2048 -nodes -keyout node.key -out node.csr -subj /O=system:nodes/CN=system:node:real 2>/dev/null
  kubectl create -f - <<YAML
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: real}
spec:
  signerName: kubernetes.io/kube-apiserver-client-kubelet
  usages: [digital signature, key encipherment, client auth]
  request: $(base64 -w0 node.csr)
YAML
  kubectl certificate approve real
  kubectl wait csr/real --for=jsonpath='{.status.certificate}' --timeout=180s
  kubectl get csr real -o jsonpath='{.status.certificate}' | base64 -d >node.crt
  cp "$KUBECONFIG" node.kubeconfig
  as_node config set-credentials node --client-certificate=node.crt --client-key=node.key
  as_node config set-context --current --user=node
}

start_kubelet() {
  cat >kubelet.yaml <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
failCgroupV1: false
failSwapOn: false
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
makeIPTablesUtilChains: false
localStorageCapacityIsolation: false
resolvConf: ""
volumePluginDir: $work/plugins
YAML
  kubelet --config=kubelet.yaml --kubeconfig=node.kubeconfig --hostname-override=real --node-ip=192.0.2.1 >kubelet.log 2>&1 &
}

create_pod() {
  kubectl create secret generic mine --from-literal=word=hello
  kubectl create secret generic other --from-literal=word=hidden
  kubectl create rolebinding edit --clusterrole=edit --serviceaccount=default:default
  kubectl create -f - <<'YAML'
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  hostNetwork: true
  restartPolicy: Never
  containers:
  - name: main
    image: localhost/tools:1
    command: [/bin/sh, -c, 'kubectl create configmap "$WORD" --from-literal=user="`kubectl auth whoami`"']
    env:
    - {name: WORD, valueFrom: {secretKeyRef: {name: mine, key: word}}}
    - {name: KUBERNETES_SERVICE_HOST, value: 127.0.0.1}
    - {name: KUBERNETES_SERVICE_PORT, value: "6443"}
YAML
}

isolate
"$engram" dev --data-dir data --sim-nodes 0 >engram.log 2>&1 &
start_containerd
soon kubectl get serviceaccount default
sign_node >sign.log
start_kubelet
holds "the node registers and is ready" kubectl wait node/real --for=condition=Ready
create_pod >pod.log
holds "a pod runs to its end" kubectl wait pod/client --for=jsonpath='{.status.phase}'=Succeeded
holds "the container reads its Secret and uses its token" \
  prints system:serviceaccount:default:default kubectl get configmap hello -o yaml
holds "the node may not read the Secrets of others" prints "no relationship found" as_node get secret other
holds "the node removes a deleted pod" kubectl delete pod client --ignore-not-found --timeout=60s
