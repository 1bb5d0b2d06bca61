#!/usr/bin/env bash
# Real nodes join the packaged control plane with its default settings, and run containers.
. "$(dirname "$0")/steps.sh"
prepare "packages, nodes" systemd python3
in_sandbox || "$root/build/fetch.sh" node
busybox=$(. "$cluster/image.sh" && busybox_image)
enter_sandbox deb

unpack_deb
start_control_plane
engram node --kubeconfig "$KUBECONFIG" --data-dir one >one.log 2>&1 &
nodes[one]=$!
await_node one
join_node two
holds "a second node joins with a token" kubectl wait node/one node/two --for=condition=Ready
load_image "$busybox" two
kubectl run greeter --image=localhost/busybox:1 --overrides='{"spec": {"nodeSelector": {"kubernetes.io/hostname": "two"}}}' \
  --command -- sh -c 'echo hello && sleep 3600' >/dev/null
holds "a container runs, and its log can be read" is hello kubectl logs greeter
holds "it finds Services by name" prints 10.96.0.1 kubectl exec greeter -- nslookup kubernetes.default.svc.cluster.local
