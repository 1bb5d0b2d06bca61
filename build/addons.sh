#!/usr/bin/env bash
# Gets the programs of the pages in docs/cluster, and makes their images. Needs root for Debian's libraries, micromamba and Go.
# They land in $ENGRAM_CACHE/addons, to which bin/addons is a link. Part of `make long`.
#
#   build/addons.sh [PART...]   only some of: debian conda injector kube-router metrics-server
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
. "$root/jepsen-like-tests/cluster/image.sh"
home=${ENGRAM_CACHE:-$HOME/.cache/engram}/addons
export CGO_ENABLED=0 PATH=$home/bin:$PATH:/usr/sbin
go_flags=(-trimpath -ldflags=-s)
# For large packages that no other build shares: they compile faster so.
unoptimised="-N -l -dwarf=false"

# image NAME PART...: localhost/NAME:1 as NAME.tar
image() { make_image "$home/$1.tar" "localhost/$1:1" "${@:2}"; }

install_libraries() {
  local packages=(jq openssl iptables ipset libpq5 libxml2 libreadline8 libestr0 libfastjson4)
  [ "$(dpkg-query -W -f '${db:Status-Status}\n' "${packages[@]}" 2>&1 | sort -u)" != installed ] || return 0
  apt-get update -qq
  apt-get -o DPkg::Lock::Timeout=600 install -y -qq --no-install-recommends "${packages[@]}" >/dev/null
}

get_debian() {
  ln -sf "$(debian_files hey)/usr/bin/hey" "$home/bin/"
  ln -sf "$(busybox_image)" "$home/busybox.tar"
  image postgres busybox deb:{postgresql-15,postgresql-client-15,tzdata} 'config:{"Env": ["PATH=/usr/lib/postgresql/15/bin:/bin"]}'
  image prometheus deb:prometheus{,-alertmanager}
  image node-exporter deb:prometheus-node-exporter -- prometheus-node-exporter
  image rsyslog busybox deb:rsyslog -- rsyslogd -n -iNONE
}

get_conda() {
  local packages=(traefik=3.7.1 kubernetes-helm=4.2.0 kustomize=5.8.1)
  if [ "$(cat "$home/conda.stamp" 2>/dev/null)" != "${packages[*]}" ]; then
    command -v micromamba >/dev/null || { echo "addons: Traefik, Helm and kustomize need micromamba" >&2 && exit 1; }
    micromamba create -q -y -p "$home/conda" -c conda-forge "${packages[@]}"
    echo "${packages[*]}" >"$home/conda.stamp"
  fi
  ln -sf "$home"/conda/bin/{traefik,helm,kustomize} "$home/bin/"
  image traefik program:traefik -- traefik
}

get_injector() {
  go build -trimpath -o "$home/bin/" "$root/docs/cluster/files/injector.go"
  image injector program:injector -- injector
}

get_kube-router() {
  go -C "$root/jepsen-like-tests/peers/kube-router" build "${go_flags[@]}" -gcflags=github.com/{aws,osrg}/...="$unoptimised" -o "$home/bin/" tool
  image kube-router deb:{iptables,netbase} program:{kube-router,ipset,iptables,iptables-save,iptables-restore} -- kube-router
}

# With its own libraries: those of Kubernetes 1.37 have other names for its OpenAPI models.
get_metrics-server() {
  local module=sigs.k8s.io/metrics-server version=v0.8.1
  GOBIN=$home/bin go install "${go_flags[@]}" "-gcflags=all=$unoptimised" "$module/cmd/metrics-server@$version"
  ln -sfn "$(go env GOMODCACHE)/$module@$version/charts/metrics-server" "$home/metrics-server-chart"
  image metrics-server program:metrics-server -- metrics-server
}

mkdir -p "$home/bin" "$root/bin"
ln -sfn "$home" "$root/bin/addons"
install_libraries
[ $# -gt 0 ] || set -- debian conda injector kube-router metrics-server
for part in "$@"; do
  printf 'addons: %s\n' "$part" >&2
  exec 9>"$home/.$part.lock"
  flock 9
  "get_$part"
done
