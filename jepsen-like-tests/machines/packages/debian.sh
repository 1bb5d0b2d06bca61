#!/usr/bin/env bash
# The life of the .deb on a minimal Debian that boots with systemd in a container: install, run, upgrade, reboot, purge.
. "$(dirname "$0")/steps.sh"
prepare "packages, Debian" mmdebstrap runc jq
release=$(. /etc/os-release && echo "$VERSION_CODENAME")
system=$ENGRAM_CACHE/packages/$release.tar
if [ ! -e "$system" ]; then
  mkdir -p "${system%/*}"
  unshare --mount --pid --fork --mount-proc \
    mmdebstrap --quiet --variant=apt --include=systemd --format=tar "$release" "$system.$$" </dev/null
  mv "$system.$$" "$system"
fi
enter_sandbox deb

inside() { runc exec debian "$@"; }
property() { inside systemctl show --value -p "$@" | grep .; }
store() { inside "${@:2}" engram ctl --endpoints=unix:///run/engram-control-plane/store.sock get --prefix --keys-only "$1"; }
services=(engram engram-{control-plane-store,apiserver,controllers})
all_are() { [ "$(property ActiveState "${services[@]}" | sort -u)" = "$1" ]; }
has_data() { prints hello inside engram ctl get greeting && kubectl get deployment web; }

# The container shares the sandbox's network. /proc/sys and /sys stay read-only.
make_container() {
  mkdir rootfs && tar -C rootfs -xf "$system"
  cp /etc/hosts rootfs/etc/
  runc spec
  jq '.root.readonly = false
    | .process += {terminal: false, args: ["/lib/systemd/systemd"], noNewPrivileges: false, rlimits: []}
    | .process.env += ["container=oci"]
    | .process.capabilities = ("CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD SETGID SETUID SETPCAP SYS_ADMIN SYS_CHROOT SYS_PTRACE"
        | split(" ") | map("CAP_" + .) | {bounding: ., effective: ., permitted: .})
    | .linux.namespaces = [{type: ("pid", "ipc", "uts", "mount", "cgroup")}]
    | (.mounts[] | select(.type == "cgroup").options) -= ["ro"]
    | .mounts += [{destination: "/run", type: "tmpfs", source: "tmpfs", options: ["mode=755"]}]' config.json >changed.json
  mv changed.json config.json
}

boot() {
  runc run debian </dev/null >boot.log 2>&1 &
  booted=$!
  soon inside systemctl is-active multi-user.target
  inside journalctl --follow --no-tail --output=cat </dev/null >journal.log 2>&1 &
}

make_next_version() {
  dpkg-deb --raw-extract rootfs/opt/engram.deb next
  sed -i 's/^Version: .*/&+1/' next/DEBIAN/control
  dpkg-deb -Znone --build next rootfs/opt/next.deb >/dev/null
}

make_container
boot
cp "$dist"/engram_*.deb rootfs/opt/engram.deb
holds_now "apt installs it" inside apt-get install -y /opt/engram.deb
holds_now "its files match their sums" is_silent inside dpkg --verify engram
holds_now "nothing starts unasked" all_are inactive

soon inside timeout 300 systemctl enable --now engram-control-plane.target
holds_now "the control plane starts" is $'active\nactive\nactive' property ActiveState "${services[@]:1}"
export KUBECONFIG=$PWD/rootfs/var/lib/engram/kubernetes/admin.kubeconfig
check_control_plane
holds_now "root reads its store" prints default/web store /registry/deployments
holds_now "other users do not" prints '[Pp]ermission denied' store /registry/deployments runuser -u nobody --
holds_now "nor its files" is_silent inside find /var/lib/engram -mindepth 1 -maxdepth 1 '(' -perm /077 -o ! -user engram ')'
holds_now "its store can be backed up" \
  inside engram ctl --endpoints=unix:///run/engram-control-plane/store.sock snapshot save /var/tmp/backup.db

echo ETCD_NAME=mine >>rootfs/etc/engram/engram.env
holds_now "a member starts beside it" inside timeout 300 systemctl enable --now engram
holds_now "and takes a write at once" inside engram ctl put greeting hello
holds_now "it runs without root" is engram inside stat -c %U "/proc/$(property MainPID engram)"
holds_now "with a filter on system calls" inside grep 'Seccomp:.2' "/proc/$(property MainPID engram)/status"
holds_now "no service needed a second start" is $'0\n0\n0\n0' property NRestarts "${services[@]}"
inside systemctl kill --signal=KILL engram engram-control-plane-store
soon is $'1\n1' property NRestarts engram engram-control-plane-store
holds "killed stores come back with their data" has_data

sed -i 's/,-simulated-nodes//' rootfs/etc/engram/control-plane.env
property InvocationID "${services[@]}" >invocations
make_next_version
holds_now "apt upgrades it" inside apt-get install -y /opt/next.deb
holds_now "all services run" all_are active
holds_now "each was restarted" fails grep -Ff invocations <<<"$(property InvocationID "${services[@]}")"
holds_now "the data is kept" has_data
holds_now "the member's settings are kept" prints mine inside engram ctl member list
holds "so are the control plane's: simulated nodes appear" kubectl get node node-1

runc kill debian KILL
wait $booted || true
boot
holds_now "after a power cut all services start" all_are active
holds_now "with their data" has_data

# Like a member without a quorum, this one never reports readiness.
mkdir rootfs/etc/systemd/system/engram.service.d
printf '[Service]\nExecStart=\nExecStart=/bin/sleep infinity\n' >rootfs/etc/systemd/system/engram.service.d/never-ready.conf
holds_now "an upgrade ends although a member never gets ready" \
  prints 'not ready yet' inside timeout 300 apt-get install -y --reinstall /opt/next.deb
holds_now "the control plane does not wait for that member" is $'active\nactive\nactive' property ActiveState "${services[@]:1}"
inside systemctl stop engram
rm -r rootfs/etc/systemd/system/engram.service.d

holds_now "apt purges it" inside apt-get purge -y engram
holds_now "all services have ended cleanly" all_are inactive
holds_now "only the data is left" is /var/lib/engram inside find /etc /usr /var/lib -name 'engram*'
