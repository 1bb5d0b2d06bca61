#!/usr/bin/env bash
# Maintenance under systemd with real nodes: adopts a single control plane, and recovers, shrinks and restores the cluster.
# shellcheck source=jepsen-like-tests/machines/packages/steps.sh
. "$(dirname "$0")/steps.sh"
# shellcheck source=jepsen-like-tests/machines/packages/systemd.sh
. "$here/systemd.sh"
prepare "packages, maintenance"
busybox=$(busybox_image)
enter_sandbox deb node
url=https://192.0.2.2:6443
old_kubeconfig=/var/lib/engram/kubernetes/admin.kubeconfig

engram_on() { on "$1" timeout 600 /usr/bin/engram "${@:2}"; }
pod_process() { on "$1" pgrep --exact httpd; }
secret() { kubectl get secret kept -o 'jsonpath={.data.a}'; }

install_on() {
  add_debian "$1"
  soon on "$1" apt-get install -y ./engram{,-node}.deb
}

# start_pod MACHINE
start_pod() {
  soon engram_on "$1" node load-image busybox.tar
  soon kubectl run "$1" --image=localhost/busybox:1 --overrides='{"spec": {"nodeName": "'"$1"'"}}' -- httpd -f
  holds "$1 runs a pod" kubectl exec "$1" -- true
}

# follows_api MACHINE NAME: the machine's kubelet notices a new pod.
follows_api() {
  soon kubectl run "$2" --image=localhost/busybox:1 --restart=Never --overrides='{"spec": {"nodeName": "'"$1"'"}}' -- true
  holds "the node $1 runs a new pod" is Succeeded kubectl get pod "$2" -o 'jsonpath={.status.phase}'
}

check_adoption() {
  local pod
  install_on first
  soon on first systemctl enable --now engram-control-plane.target
  soon on first systemctl is-active engram-controllers
  export KUBECONFIG=$SANDBOX/kubeconfig
  on first sed "s|https://[^:]*:6443|$url|" $old_kubeconfig >"$KUBECONFIG"
  soon kubectl create secret generic kept --from-literal=a=1
  soon on first systemd-run --unit=own-node /usr/bin/engram node --kubeconfig $old_kubeconfig --pod-range 10.244.0.0/16 --data-dir /srv/node
  start_pod first
  pod=$(pod_process first)
  holds_now "a plain init points to --adopt" prints 'add --adopt' engram_on first cluster init
  holds_now "init adopts the control plane, and exits" prints 'ready in' engram_on first cluster init --adopt --yes
  holds_now "the old units are stopped" fails on first systemctl is-active engram-{control-plane-store,apiserver,controllers}
  holds_now "and disabled" is disabled on first systemctl show --value -p UnitFileState engram-control-plane.target
  holds_now "the old kubeconfig reads a Secret" is MQ== secret
  follows_api first adopted
  holds_now "the old pod kept running" is "$pod" pod_process first
}

check_recovery() {
  local pod
  install_on second
  holds_now "a server joins with a node" \
    prints 'ready in' engram_on second cluster join $url --node --token "$(engram_on first cluster token server)"
  start_pod second
  pod=$(pod_process second)
  holds "status counts both nodes" prints 'Nodes  *2 of 2 ready' engram_on second cluster status
  on first systemctl stop engram-cluster
  holds "status reports the lost quorum" prints 'no quorum' engram_on second cluster status
  holds_now "the running unit recovers" prints 'ready in' engram_on second cluster recover --yes
  on first systemctl start --no-block engram-cluster
  holds "the former server ends" is 78 on first systemctl show --value -p ExecMainStatus engram-cluster
  holds_now "it joins again" \
    prints 'ready in' engram_on first cluster join "https://$(address_of second):6443" --token "$(engram_on second cluster token server)"
  follows_api second recovered
  holds_now "the survivor's pod kept running" is "$pod" pod_process second
}

check_removal() {
  holds_now "the leader removes itself" engram_on second cluster remove second --yes
  holds "its unit ends" is 78 on second systemctl show --value -p ExecMainStatus engram-cluster
  holds_now "its Node is gone" is node/first kubectl get nodes -o name
  holds "so is its endpoint" is 192.0.2.2 kubectl get endpointslice kubernetes -o 'jsonpath={..addresses[*]}'
}

check_restore() {
  holds_now "a backup is saved" engram_on first cluster backup /srv/backup
  soon kubectl delete secret kept
  on first systemctl stop engram-cluster
  on first rm -r /var/lib/engram/cluster
  holds_now "a restore on an empty disk starts the unit" prints 'ready in' engram_on first cluster restore /srv/backup --yes
  holds_now "the Secret is back" is MQ== secret
  follows_api first restored
}

check_way_back() {
  soon on first systemctl disable --now engram-cluster
  soon on first systemctl enable --now engram-control-plane.target
  holds "the single control plane runs again with its old data" is pod/first kubectl get pods -o name
}

cp "$busybox" busybox.tar
for package in engram engram-node; do cp "$dist/$package"_*.deb $package.deb; done
check_adoption
check_recovery
check_removal
check_restore
check_way_back
