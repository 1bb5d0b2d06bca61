#!/usr/bin/env bash
# Runs in the machine that cgroup-v2.sh emulates: one server with one pod. Each start of kubectl takes seconds there.
set -euo pipefail
[ "$0" = /opt/guest.sh ] || { echo "guest.sh runs only in the machine of cgroup-v2.sh" >&2 && exit 2; }
export KUBECONFIG=/var/lib/engram/cluster/kubeconfig

print_logs() {
  tail -n 15 /tmp/last /var/lib/engram/cluster/node/logs/*.log | cut -c1-500 || true
  journalctl --no-pager --lines=40 --output=cat
}
trap '[ $? = 0 ] || print_logs; sleep 1' EXIT

# check CLAIM COMMAND...
check() {
  "${@:2}" &>/tmp/last || { echo "FAILED: $*" && exit 1; }
  echo "ok: $1 (after $SECONDS s in the guest)"
}

soon() {
  local deadline=$((SECONDS + 600))
  until "$@"; do
    [ $SECONDS -lt $deadline ] || return 1
    sleep 5
  done
}

is() { [ "$("${@:2}" | tee -a /dev/stderr | xargs)" = "$1" ]; }

cat >/tmp/web.yaml <<YAML
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  containers:
  - name: main
    image: localhost/busybox:1
    command: [sh, -c, 'httpd -h /etc; trap exit TERM; sleep 9999 & wait']
    resources: {limits: {cpu: 500m, memory: 64Mi}}
YAML

ip link add lan up type dummy
ip address add 192.0.2.1/24 dev lan
ip route add default via 192.0.2.254
check "the machine has only cgroup v2" is cgroup2fs stat -f -c %T /sys/fs/cgroup
check "one command starts a server with a node" engram cluster init --node --proxy-mode nftables \
  --controllers-arg=--leader-elect-{lease-duration=600s,renew-deadline=500s,retry-period=20s}
check "containerd 2 loads an image" engram node load-image /opt/busybox.tar
check "a pod is created" soon kubectl apply --validate=false -f /tmp/web.yaml
check "it runs" soon pgrep --exact httpd
pod=$(pgrep --exact httpd)
cgroup=/sys/fs/cgroup$(cut -d: -f3 "/proc/$pod/cgroup")
check "its cgroup is a scope in the slice of the pods" grep '^0::/kubepods.slice/.*/cri-containerd-.*\.scope$' "/proc/$pod/cgroup"
systemctl daemon-reload
check "its limits hold, also after systemd has reloaded" is '50000 100000 67108864' cat "$cgroup"/{cpu,memory}.max
check "the OOM killer spares the guaranteed pod, containerd and the kubelet" \
  is '-997 -999 -999' cat /proc/{"$pod","$(pgrep --exact containerd)","$(pgrep --exact kubelet)"}/oom_score_adj
check "the server restarts" timeout 600 systemctl restart engram-cluster
check "the pod kept running" is "$pod" pgrep --exact httpd
check "it reaches its Service by name, through nftables" soon is web kubectl exec web -- timeout 60 wget -qO- web/hostname
systemctl stop engram-cluster
check "the server stops cleanly" is success systemctl show --value -p Result engram-cluster
check "no cgroup of a pod is left" soon test ! -e /sys/fs/cgroup/kubepods.slice
echo "all checks have passed"
