#!/usr/bin/env bash
# Runs a command on a machine that exists only for it: its own network, mounts, processes, host name and cgroup. Whatever the
# command starts ends with it. Needs root. Sandboxes run side by side, and inside each other.
#
#   sandbox.sh COMMAND...               on the machine `one`, 192.0.2.1 (or $SANDBOX_NAME, $SANDBOX_ADDRESS)
#   sandbox.sh --enter PID COMMAND...   on the machine where that process runs
#
# The address is on the bridge `lan`, whose gateway does not exist: no packet leaves. /run, /var/lib, /var/log, /mnt and /srv
# start empty; other files are shared. $SANDBOX is a folder that is removed at the end. If $SANDBOX_DISK names a folder, it
# keeps /var/lib, /var/log, /mnt and /srv for a later sandbox.
set -euo pipefail
self=$(realpath "${BASH_SOURCE[0]}")
export PATH=${ENGRAM_PEERS:-${ENGRAM_CACHE:-$HOME/.cache/engram}/peers/bin}:$PATH:/usr/sbin:/sbin
unset {http,https,all,no}_proxy {HTTP,HTTPS,ALL,NO}_PROXY

has_cgroup_v2() { [ -e /sys/fs/cgroup/cgroup.controllers ]; }

# In each hierarchy, the folder for the sandbox's cgroup. It is below the caller's, so that the caller's limits hold.
cgroup_parents() {
  local controllers path
  while IFS=: read -r _ controllers path; do
    controllers=${controllers#name=}
    if ! has_cgroup_v2; then
      [ ! -d "/sys/fs/cgroup/${controllers:=unified}" ] || echo "/sys/fs/cgroup/$controllers$path"
    elif [ -z "$controllers" ]; then
      # In version 2, a cgroup with processes gives no controllers to its children.
      echo "/sys/fs/cgroup${path%/*}"
    fi
  done </proc/self/cgroup
}

make_cgroup() {
  mkdir "$1"
  # As much processor time as four processes: the default is that of one.
  [ ! -e "$1/cpu.shares" ] || echo 4096 >"$1/cpu.shares"
  if ! has_cgroup_v2 && [ -e "$1/cpuset.cpus" ]; then
    cat "$1/../cpuset.cpus" >"$1/cpuset.cpus"
    cat "$1/../cpuset.mems" >"$1/cpuset.mems"
  fi
}

mount_cgroups() {
  local controllers folder
  if has_cgroup_v2; then
    mount -t sysfs sysfs /sys
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mkdir /sys/fs/cgroup/init
    echo 0 >/sys/fs/cgroup/init/cgroup.procs
    sed 's/[a-z_]\+/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
    return
  fi
  umount --lazy /sys/fs/cgroup
  mount -t sysfs sysfs /sys
  mount -t tmpfs tmpfs /sys/fs/cgroup
  while IFS=: read -r _ controllers _; do
    [ -n "$controllers" ] || continue
    folder=/sys/fs/cgroup/${controllers#name=}
    mount --mkdir -t cgroup -o "${controllers/#name=/none,name=}" cgroup "$folder"
  done </proc/self/cgroup
}

# Covers a file with one that holds the standard input.
cover() {
  local copy=$SANDBOX/.machine/${1##*/}
  cat >"$copy"
  mount --bind "$copy" "$1"
}

isolate() {
  local name=${SANDBOX_NAME:-one} address=${SANDBOX_ADDRESS:-192.0.2.1} disk=${SANDBOX_DISK:-$SANDBOX/.machine} folder setting
  unset SANDBOX_NAME SANDBOX_ADDRESS SANDBOX_DISK
  echo "$name" >/proc/sys/kernel/hostname
  ip link set lo up
  # Without an address of its own, a bridge takes that of a port, and changes it with the ports.
  ip link add lan address "02:00:00:00:00:$(printf %02x "${address##*.}")" up type bridge
  ip address add "$address/24" dev lan
  ip route add default via 192.0.2.254
  mount_cgroups
  mkdir -p "$SANDBOX/.machine" "$disk"/{var/lib,var/log,mnt,srv}
  for folder in /var/lib/{dpkg,apt}; do [ ! -d $folder ] || mount --mkdir --bind $folder "$disk$folder"; done
  for folder in /var/lib /var/log /mnt /srv; do
    [[ ! -d $folder || $self = $folder/* ]] || mount --rbind "$disk$folder" $folder
  done
  mount -t tmpfs tmpfs /run
  # It may be a link into /run.
  [ -e /etc/resolv.conf ] || install -D /dev/null "$(realpath -m /etc/resolv.conf)"
  echo 'nameserver 127.0.0.1' | cover /etc/resolv.conf
  printf '127.0.0.1 localhost\n%s %s\n' "$address" "$name" | cover /etc/hosts
  # The kubelet would change these for the whole machine: it gets copies.
  for setting in /proc/sys/{vm/{overcommit_memory,panic_on_oom},kernel/{panic,panic_on_oops,keys/root_max{keys,bytes}}}; do
    cover "$setting" <"$setting"
  done
  mount --make-rshared /
}

clean_up() {
  local cgroup deadline=$((SECONDS + 60))
  trap '' INT TERM HUP
  [ -z "$machine" ] || { kill -KILL "$machine" && wait "$machine"; } 2>/dev/null || true
  for cgroup in "${cgroups[@]}"; do
    # A cgroup can be removed when its last process has ended.
    while [ -d "$cgroup" ] && ! find "$cgroup" -depth -type d -delete 2>/dev/null; do
      [ $SECONDS -lt $deadline ] || { echo "sandbox: processes remain in $cgroup" >&2 && exit 1; }
      sleep 0.1
    done
  done
  rm -rf --one-file-system "$SANDBOX"
}

case ${1:?usage: sandbox.sh COMMAND...} in
  --enter)
    its_files=/proc/$2/root
    for processes in "$its_files"/sys/fs/cgroup/*/cgroup.procs; do
      if ! has_cgroup_v2 || [[ $processes = */init/* ]]; then echo 0 >"$processes"; fi
    done
    exec nsenter --target "$2" --net --mount --pid --uts --ipc --cgroup env --chdir="$PWD" "${@:3}"
    ;;
  --init)
    [ $$ = 1 ] || { echo "sandbox: --init is for the first process of a sandbox" >&2 && exit 2; }
    isolate
    # This shell stays, to collect the processes whose parents have ended.
    "${@:2}"
    exit
    ;;
esac

[ "$(id -u)" = 0 ] || { echo "sandbox: needs root" >&2 && exit 1; }
# Short, since the paths of sockets in it are limited.
SANDBOX=$(mktemp -d "${SANDBOX:-/tmp}/box.XXXX")
export SANDBOX
cgroups=() machine=
trap clean_up EXIT
for parent in $(cgroup_parents); do
  cgroups+=("$parent/engram-${SANDBOX##*/}")
  make_cgroup "${cgroups[-1]}"
done
(
  for cgroup in "${cgroups[@]}"; do echo 0 >"$cgroup/cgroup.procs"; done
  exec env --default-signal setpriv --pdeathsig KILL \
    unshare --net --pid --uts --ipc --cgroup --kill-child --mount-proc "$self" --init "$@"
) <&0 &
machine=$! status=0
wait $machine || status=$?
machine=
exit $status
