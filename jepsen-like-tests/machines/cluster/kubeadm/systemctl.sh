#!/usr/bin/env bash
# Replaces systemctl in a sandbox. It starts and stops the kubelet with the command line of the unit in kubeadm's packages.
set -euo pipefail

stop() {
  [ -e /run/kubelet.pid ] || return 0
  kill "$(cat /run/kubelet.pid)" || true
  tail --pid="$(cat /run/kubelet.pid)" -f /dev/null
  rm /run/kubelet.pid
}

start() {
  local flags
  # shellcheck source=/dev/null
  . /var/lib/kubelet/kubeadm-flags.env
  read -ra flags <<<"$KUBELET_KUBEADM_ARGS"
  kubelet --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf \
    --config=/var/lib/kubelet/config.yaml "${flags[@]}" >>/var/log/kubelet.log 2>&1 &
  echo $! >/run/kubelet.pid
}

case $* in
  'stop kubelet') stop ;;
  'start kubelet' | 'restart kubelet') stop && start ;;
  daemon-reload | *' kubelet') ;;
  *) echo 'Loaded: not-found' && exit 4 ;;
esac
