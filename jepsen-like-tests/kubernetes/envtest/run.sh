#!/usr/bin/env bash
# Runs the unchanged envtest suites of other projects, from their Go modules, and measures the servers.
#
#   run.sh [--kubernetes] [PACKAGE...]     on Engram, or on etcd and kube-apiserver; by default, all packages
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
assets=$(mktemp -d)
trap 'rm -rf "$assets"' EXIT
if [ "${1:-}" = --kubernetes ]; then
  ln -s "${ENGRAM_CACHE:-$HOME/.cache/engram}"/peers/bin/{etcd,kube-apiserver} "$assets"
  shift
else
  for name in etcd kube-apiserver; do ln -s "$(realpath "${ENGRAM_BIN:-$here/../../../bin/engram}")" "$assets/$name"; done
fi
[ $# != 0 ] || set -- ./starts sigs.k8s.io/controller-runtime/pkg/{client,cache} go.universe.tf/metallb/internal/k8s/controllers \
  sigs.k8s.io/lws/test/integration/{controllers,webhooks}

cd "$here"
unset USE_EXISTING_CLUSTER ENGRAM_TEST_CONTROLLERS "${!TEST_ASSET_@}"
export TMPDIR=$assets CGO_ENABLED=0 KUBEBUILDER_ASSETS=$assets KUBECONFIG=/dev/null GINKGO_NO_COLOR=true
failed=0
for package; do
  arguments=(-v "$package")
  if [ "$package" = sigs.k8s.io/lws/test/integration/controllers ]; then
    racy='resize should update the size of the replicas'
    arguments+=("-ginkgo.skip=$racy")
    echo "NOT RUN: LeaderWorkerSet, $racy: it relies on the delay of kube-apiserver's consistent lists"
  fi
  if ! go test -trimpath -gcflags=all=-dwarf=false -vet=off -count=1 -timeout=20m -exec "'$here/measure.py'" "${arguments[@]}" &>"$assets/log" ||
    ! grep -q '^--- PASS' "$assets/log"; then
    failed=$((failed + 1))
    grep -A 12 -E '\[FAILED\]|^ *--- FAIL|^panic:|^# ' "$assets/log" || tail "$assets/log"
  fi
  grep -oE '^(Ran |SUCCESS!|FAIL|ok ).*|measured: .*' "$assets/log" || true
done
echo "suite envtest of other projects: $(($# - failed)) passed, $failed failed"
[ $failed = 0 ]
