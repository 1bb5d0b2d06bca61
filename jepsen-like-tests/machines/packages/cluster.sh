#!/usr/bin/env bash
# The life of a cluster from the two Debian packages under systemd: init, join, upgrade, reboot, remove and purge.
# shellcheck source=jepsen-like-tests/machines/packages/steps.sh
. "$(dirname "$0")/steps.sh"
# shellcheck source=jepsen-like-tests/machines/packages/systemd.sh
. "$here/systemd.sh"
prepare "packages, cluster"
busybox=$(busybox_image)
enter_sandbox deb node
url=https://192.0.2.2:6443

engram_on() { on "$1" timeout 600 /usr/bin/engram "${@:2}"; }
# property MACHINE cluster|node NAME
property() { on "$1" systemctl show --value -p "$3" "engram-$2"; }
process_status() { on "$1" cat "/proc/$(property "$1" cluster MainPID)/status"; }
pod_process() { on "$1" pgrep --exact httpd; }
serves() { is "$1" curl -s --max-time 3 "$(address_of "$1"):8080/hostname"; }

start_pod() {
  engram_on "$1" node load-image busybox.tar >/dev/null
  soon kubectl run "$1" --image=localhost/busybox:1 --override-type=strategic --overrides='{"spec": {"nodeName": "'"$1"'",
    "containers": [{"name": "'"$1"'", "ports": [{"containerPort": 80, "hostPort": 8080}]}]}}' \
    -- sh -c 'httpd -h /etc; trap exit TERM; sleep 9999 & wait'
}

check_init() {
  add_debian first
  holds_now "apt installs both packages" on first apt-get install -y ./current/engram{,-node}.deb
  holds_now "the node package has the licences of its programs" is 3 on first \
    grep -cE '^--- (The standard library|(k8s.io/kubernetes|github.com/coredns/coredns)@[^/]*/LICENSE)' /usr/share/doc/engram-node/THIRD-PARTY-LICENSES
  holds_now "all its files have Engram's name in their path" fails grep -v engram <(dpkg-deb --ctrl-tarfile current/engram-node.deb | tar -xO ./md5sums)
  holds_now "systemd-analyze has no remark on the units" is_silent on first systemd-analyze verify --man=no engram-{cluster,node}.service
  engram_on first cluster init --node >init.log
  holds_now "init exits with the join commands" grep "engram cluster join $url --token" init.log
  holds_now "the journal has no token" fails grep -Ff <(grep -oP -e '--token \K\S+' init.log) first.log
  export KUBECONFIG=$SANDBOX/kubeconfig
  on first sed "s|https://[^:]*:6443|$url|" /var/lib/engram/cluster/kubeconfig >"$KUBECONFIG"
  start_pod first
  holds "the server runs a pod" serves first
  holds_now "systemd manages its cgroup" prints 'cri-containerd-.*scope' on first systemctl list-units
  holds_now "it inherits no restriction" is 2 kubectl exec first -- grep -cE '^(NoNewPrivs|Seccomp):.0' /proc/1/status
}

check_worker() {
  local join=(node --join "$url" --token "$(engram_on first cluster token node)") flag=$'--provider-id=a "b\' $c \\d'
  add_debian worker
  soon on worker apt-get install -y ./current/engram{,-node}.deb
  # This stands for the program from Kubernetes' package, which the node must not use.
  on worker ln -s false /usr/bin/kubelet
  holds_now "a failed join prints the unit's error" prints 'did not start: kubelet exited' engram_on worker "${join[@]}" --kubelet-arg=--wrong
  holds_now "and leaves the unit disabled" is disabled property worker node UnitFileState
  holds_now "with --data-dir, a node stays in the foreground" \
    prints '^engram: kubelet exited' engram_on worker "${join[@]}" --kubelet-arg=--wrong --data-dir /srv/own
  holds_now "so does a node in a user's unit" \
    prints '^engram: kubelet exited' on worker systemd-run --pipe /usr/bin/engram "${join[@]}" --kubelet-arg=--wrong </dev/null
  holds_now "a worker joins, and the command exits" prints 'ready in' engram_on worker "${join[@]}" --kubelet-arg "$flag"
  holds_now "its flags reach the unit unchanged" is "${flag#*=}" kubectl get node worker -o 'jsonpath={.spec.providerID}'
  holds_now "the settings hold no token" fails on worker sh -c "cat /etc/engram/* /run/*.env | grep -F ${join[-1]}"
  start_pod worker
  holds "the worker runs a pod" serves worker
}

# check_upgrade MACHINE cluster|node
check_upgrade() {
  local pod
  pod=$(pod_process "$1")
  holds_now "apt upgrades $1" on "$1" apt-get install -y ./next/engram{,-node}.deb
  holds "its unit was restarted once" is 2 grep -c "^Started engram-$2" "$1.log"
  holds "its kubelet has adopted the pod" kubectl exec "$1" -- true
  holds_now "the pod kept running" is "$pod" pod_process "$1"
}

check_failed_restart() {
  local pod
  pod=$(pod_process worker)
  on worker sh -c 'echo NODE_FLAGS=--kubelet-arg=--no-such-flag >>/etc/engram/node.env'
  holds_now "a restart with a wrong flag fails" fails on worker systemctl restart engram-node
  holds_now "the pod keeps running" is "$pod" pod_process worker
  on worker sed -i /no-such-flag/d /etc/engram/node.env
}

check_driver_change() {
  local pod
  on worker sh -c 'systemctl start engram-node && systemctl stop engram-node'
  holds_now "a repeated join rejects a wrong URL" prints 'cannot connect' engram_on worker node --join "${url%3}4"
  engram_on worker node --join $url --kubelet-arg=--cgroup-driver=cgroupfs >/dev/null
  soon serves worker
  pod=$(pod_process worker)
  holds_now "a repeated join needs no token, and can select another cgroup driver" on worker grep :/kubepods/ "/proc/$pod/cgroup"
  on worker sh -c ': >/etc/engram/node.env && systemctl restart engram-node'
  holds "a node keeps the driver of running pods" prints '"cgroupDriver":"cgroupfs"' kubectl get --raw /api/v1/nodes/worker/proxy/configz
}

check_second_server() {
  add_debian second
  soon on second apt-get install -y ./current/engram.deb
  holds_now "a server joins, and the command exits" \
    prints 'ready in' engram_on second cluster join $url --token "$(engram_on first cluster token server)"
  holds_now "without the node package, its system calls are filtered" prints 'Seccomp:.2' process_status second
  holds "it reaches the pods, as webhooks require" \
    is worker kubectl --server "https://$(address_of second):6443" --request-timeout=5s get --raw /api/v1/namespaces/default/pods/worker/proxy/hostname
  on first systemctl stop engram-cluster
  holds_now "a stop ends the pods" fails pod_process first
  holds_now "an upgrade ends without a quorum" prints 'not ready yet' on second timeout 300 apt-get install -y ./next/engram.deb
  reboot_debian first
  reboot_debian worker
  holds "after a reboot, the server runs its pod again" serves first
  holds "so does the worker" serves worker
  soon on second apt-get install -y ./next/engram-node.deb
  holds_now "the node package alone restarts a server, without the filter" prints 'Seccomp:.0' process_status second
  holds "the second server is removed" engram_on first cluster remove second --yes
  holds "its unit ends, and is not restarted" prints '^dead$\|^failed$' property second cluster SubState
}

check_purge() {
  holds_now "apt purges both packages" on worker apt-get purge -y engram engram-node
  holds "no pod or slice is left" is_silent on worker systemctl list-units --no-legend 'kubepods*' 'cri-*'
  # containerd keeps the network records of stopped pods in /var/lib/cni, and needs them to remove those pods.
  holds_now "only the data is left" is /var/lib/engram on worker find /etc /usr /var/lib -path /var/lib/cni -prune -o -name 'engram*' -prune -print
}

mkdir current next
cp "$busybox" busybox.tar
for package in engram engram-node; do
  cp "$dist/$package"_*.deb current/$package.deb
  dpkg-deb --raw-extract current/$package.deb next/$package
  sed -i 's/^Version: .*/&+1/; s/engram (= [^)]*/&+1/' next/$package/DEBIAN/control
  dpkg-deb -Znone --build next/$package >/dev/null
done
check_init
check_worker
check_upgrade first cluster
check_upgrade worker node
check_failed_restart
check_driver_change
check_second_server
check_purge
