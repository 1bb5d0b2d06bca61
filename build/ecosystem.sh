#!/usr/bin/env bash
# Gets what the suite `engram-kubernetes ecosystem` runs, into $ENGRAM_CACHE/ecosystem: Helm, the programs of
# jepsen-like-tests/ecosystem, and links to the published modules of cert-manager and the Gateway API. Part of `make long`.
#
#   build/ecosystem.sh [PART...]   only some of: peers helm go kube
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
. "$root/build/env.sh"
home=$ENGRAM_CACHE/ecosystem
# As build/peers.sh builds, so that Go's cache has most packages already.
export CGO_ENABLED=0

get_peers() { "$root/build/peers.sh" kubernetes; }

get_helm() {
  if [ -x "$home/bin/helm" ]; then return; fi
  if command -v micromamba >/dev/null && micromamba create -q -y -p "$home/conda" -c conda-forge kubernetes-helm=4.2.0; then
    ln -sf "$home/conda/bin/helm" "$home/bin/helm"
  else
    GOBIN=$home/bin go install -trimpath helm.sh/helm/v4/cmd/helm@v4.3.2
  fi
}

get_go() (
  cd "$root/jepsen-like-tests/ecosystem"
  for module in github.com/cert-manager/cert-manager sigs.k8s.io/gateway-api; do
    go mod download "$module"
    ln -sfn "$(go list -m -f '{{.Dir}}' "$module")" "$home/${module##*/}"
  done
  go build -trimpath -o "$home/bin/" ./runtime-operator ./openapi-check
  go test -c -trimpath -vet=off -o "$home/bin/cert-manager-webhook" ./cert-manager-webhook
)

get_kube() (
  cd "$root"
  # With the whole workspace's features, cargo takes the crates that it compiled for the tests.
  cargo build --quiet --locked --workspace --example kube_operator
  cp "$ENGRAM_TARGET_DIR/debug/examples/kube_operator" "$home/bin/kube-operator"
)

mkdir -p "$home/bin"
exec 9>"$home/.lock"
flock 9
[ $# -gt 0 ] || set -- peers helm go kube
for part in "$@"; do
  printf 'ecosystem: %s\n' "$part" >&2
  "get_$part"
done
