#!/usr/bin/env bash
# Sandbox machines with a Debian system of their own, which boots with systemd and can run pods. Source this file after checks.sh.
# It needs `build/fetch.sh debian-system`, which includes the dependencies of Engram's packages.
#
# `on NAME` runs a command in the system, whose only shared folder is $SANDBOX. The journal is copied to $SANDBOX/NAME.log.

# unpack_debian FOLDER: masks the units that would change the kernel's settings, use the network or a terminal, or waste time.
unpack_debian() {
  mkdir -p "$1"
  tar -C "$1" -xf "$ENGRAM_CACHE/debian-system/root.tar"
  rm -f "$1/etc/hostname"
  echo 'nameserver 127.0.0.1' >"$1/etc/resolv.conf"
  echo force-unsafe-io >"$1/etc/dpkg/dpkg.cfg.d/quick"
  chroot "$1" systemctl --quiet --root=/ mask {getty,timers}.target {containerd,e2scrub_reap,modprobe@}.service \
    systemd-{sysctl,modules-load,binfmt,pstore,random-seed,remount-fs,logind,firstboot}.service systemd-journald-audit.socket \
    proc-sys-fs-binfmt_misc.automount {sys-kernel-{config,debug,tracing},sys-fs-fuse-connections,dev-hugepages}.mount
}

# add_debian NAME
add_debian() {
  unpack_debian "$SANDBOX/.disks/$1/debian"
  add_machine "$1"
  start_systemd "$1"
}

# reboot_debian NAME: cuts the power, and boots again.
reboot_debian() {
  mv "$SANDBOX/.$1.outer" "$SANDBOX/.machines/$1"
  kill_machine "$1"
  soon test ! -e "/proc/$(first_process "$1")"
  boot_machine "$1"
  start_systemd "$1"
}

start_systemd() {
  local system=$SANDBOX/.disks/$1/debian
  # shellcheck disable=SC2154 # checks.sh sets root.
  on "$1" unshare --pid --mount --fork "$root/jepsen-like-tests/machines/packages/systemd.sh" "$system" </dev/null &>"$SANDBOX/$1.boot.log" &
  soon pgrep --ns "$(first_process "$1")" --nslist net --exact systemd
  mv "$SANDBOX/.machines/$1" "$SANDBOX/.$1.outer"
  head -n 1 "$SANDBOX/last.log" >"$SANDBOX/.machines/$1"
  soon on "$1" systemctl is-active basic.target
  on "$1" journalctl --follow --no-tail --boot --output=cat </dev/null &>>"$SANDBOX/$1.log" &
}

# exec_systemd ROOT: the system gets no disk or console, and can change only the kernel settings of its own network.
exec_systemd() {
  local own_cgroup=()
  set -eu
  [ $$ = 1 ] || { echo "systemd.sh must be sourced" >&2 && exit 2; }
  mount --bind "$1" "$1"
  cd "$1"
  cat /etc/hosts >etc/hosts
  mount -t proc proc proc
  # This includes the sandbox's copies of the settings that the kubelet writes.
  mount --rbind /proc/sys proc/sys
  mount --bind proc/sys/net proc/sys/net
  mount --rbind /sys sys
  mount -o remount,bind,ro proc/sys
  mount -o remount,bind,ro sys
  mount -t tmpfs -o mode=755 tmpfs dev
  cp -a /dev/{null,zero,full,random,urandom,tty} dev
  ln -s null dev/kmsg
  ln -s pts/ptmx dev/ptmx
  mount --mkdir -t devpts -o ptmxmode=666 devpts dev/pts
  # systemd would empty /tmp.
  ln -sf /dev/null etc/tmpfiles.d/tmp.conf
  mount --mkdir --bind "$SANDBOX" ".$SANDBOX"
  # With cgroup v1, systemd also tracks its units in the v2 hierarchy, in which the machines of a sandbox share one cgroup.
  if [ ! -e /sys/fs/cgroup/cgroup.controllers ]; then
    mount -t cgroup2 cgroup2 mnt
    echo 0 >"$(mktemp -d -p mnt)/cgroup.procs"
    umount mnt
    own_cgroup=(unshare --cgroup)
  fi
  pivot_root . mnt
  umount --lazy /mnt
  mount --make-rshared /
  exec "${own_cgroup[@]}" setpriv --bounding-set=-sys_module,-sys_time,-sys_rawio,-sys_boot \
    env -i container=sandbox /lib/systemd/systemd
}

if [ "${BASH_SOURCE[0]}" = "$0" ]; then exec_systemd "$1"; fi
