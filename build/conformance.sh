#!/usr/bin/env bash
# Builds Kubernetes' conformance tests and their images from the published Go module, into $ENGRAM_CACHE/conformance. Needs root
# for Debian's packages. The first run takes many minutes.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
home=${ENGRAM_CACHE:-$HOME/.cache/engram}/conformance
cd "$root/jepsen-like-tests/conformance"
# As build/peers.sh builds, so that Go's cache has most packages already. The tests wait more than they compute: they are
# compiled without optimisation.
export CGO_ENABLED=0
# Some tests choose their pods by the version that they were built with.
version=$(go list -m -f '{{.Version}}' k8s.io/kubernetes)
IFS=. read -r major minor _ <<<"${version#v}"
stamps=$(printf ' -X k8s.io/component-base/version.git%s' "Version=$version" "Major=$major" "Minor=$minor")
flags=(-trimpath -ldflags "-s -w$stamps" -gcflags 'k8s.io/kubernetes/test/...=-N -l -dwarf=false')

make_tests() {
  go test -c -vet=off "${flags[@]}" -o "$home/bin/e2e.test" .
  "$home/bin/e2e.test" -names | sort >"$home/names"
  local published
  published=$(grep -c '^- testname:' "$(sources)/test/conformance/testdata/conformance.yaml")
  [ "$(wc -l <"$home/names")" = "$published" ] || { echo "conformance: $home/names does not have $published tests" >&2 && exit 1; }
}

make_programs() { go build "${flags[@]}" -o "$home/bin/" tool k8s.io/kubernetes/test/images/nonewprivs; }

make_images() {
  if ! type dig nc.openbsd openssl jq >/dev/null 2>&1; then
    apt-get update -qq
    apt-get -o DPkg::Lock::Timeout=600 install -y -qq --no-install-recommends bind9-dnsutils netcat-openbsd openssl jq >/dev/null
  fi
  PATH=$home/bin:$home/../peers/bin:$PATH ./images.sh "$home/registry" "$(sources)/test/images"
}

sources() { go list -m -f '{{.Dir}}' k8s.io/kubernetes; }

# refresh PART FILES...: makes the part unless it was made from these files.
refresh() {
  local wanted
  wanted=$(cat go.mod "${@:2}" | sha256sum)
  [ "$(cat "$home/$1.stamp" 2>/dev/null)" != "$wanted" ] || return 0
  echo "conformance: building the $1 ($SECONDS s so far)" >&2
  "make_$1"
  echo "$wanted" >"$home/$1.stamp"
}

mkdir -p "$home/bin"
exec 9>"$home/.lock"
flock 9
refresh tests ./*.go "$root/build/conformance.sh"
refresh programs
refresh images images.sh
