#!/usr/bin/env bash
# Runs controller-runtime's envtest with Engram under the names etcd and kube-apiserver.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
engram=$(realpath "${ENGRAM_BIN:-$here/../../../../bin/engram}")
assets=$(mktemp -d)
trap 'rm -rf "$assets"' EXIT
ln -s "$engram" "$assets/etcd"
ln -s "$engram" "$assets/kube-apiserver"

cd "$here"
status=0
# These are the settings of build/fetch.sh, so Go's cache has most packages already.
CGO_ENABLED=0 KUBEBUILDER_ASSETS=$assets go test -trimpath -gcflags=all=-dwarf=false -vet=off -count=1 -v . |
  tee "$assets/log" || status=$?
count() { grep -c -- "--- $1" "$assets/log" || true; }
echo "suite envtest: $(count PASS) passed, $(count FAIL) failed"
exit "$status"
