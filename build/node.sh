#!/usr/bin/env bash
# Gets the programs that `engram node` runs: Debian's packages (as root), and kubelet, kube-proxy and CoreDNS, built from their
# published Go modules into $ENGRAM_CACHE/peers/bin. The first run takes many minutes.
#
#   build/node.sh --check   gets nothing, and fails if something is missing
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
peers=${ENGRAM_CACHE:-$HOME/.cache/engram}/peers
module=$root/jepsen-like-tests/peers/node
# The last four are for the suites.
packages=(containerd runc containernetworking-plugins iptables conntrack iproute2 catatonit busybox-static procps curl jq)
wanted=$(cat "$module"/{go.mod,go.sum,main.go} | sha256sum | cut -d" " -f1)

has_packages() { [ "$(dpkg-query -W -f '${db:Status-Status}\n' "${packages[@]}" 2>&1 | sort -u)" = installed ]; }
has_programs() {
  [ "$(cat "$peers/node.stamp" 2>/dev/null)" = "$wanted" ] && ls "$peers"/bin/{kubectl,kubelet,kube-proxy,coredns} >/dev/null 2>&1
}

# build PROGRAM GO-ARGUMENTS...
build() {
  echo "node: building $1" >&2
  CGO_ENABLED=0 go -C "$module" build -trimpath -o "$peers/bin/.$1.new" "${@:2}"
  mv "$peers/bin/.$1.new" "$peers/bin/$1"
}

if has_packages && has_programs; then exit; fi
[ "${1:-}" != --check ] || exit 1
mkdir -p "$peers/bin"
exec 9>"$peers/.node.lock"
flock 9
if ! has_packages; then
  apt-get update -qq
  apt-get -o DPkg::Lock::Timeout=600 install -y -qq --no-install-recommends "${packages[@]}" >/dev/null
fi
if has_programs; then exit; fi
"$root/build/peers.sh" kubernetes
version=$(go -C "$module" list -m -f '{{.Version}}' k8s.io/kubernetes)
build kube-proxy -ldflags "-X k8s.io/component-base/version.gitVersion=$version" k8s.io/kubernetes/cmd/kube-proxy
build coredns .
echo "$wanted" >"$peers/node.stamp"
