#!/usr/bin/env bash
# Runs the unchanged integration tests of kube-apiserver with Engram as their etcd, and repeats those that fail on etcd. Fails if a
# test passes only there, or a package ends without its results. Needs root.
#
#   integration.sh [PACKAGE...]     patterns below test/integration, such as apiserver/apply
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${ENGRAM_CACHE:-$HOME/.cache/engram}
logs=$cache/conformance/integration prefix=k8s.io/kubernetes/test/integration/ work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$logs" "$work"/{engram,etcd}
ln -s "$(realpath "${ENGRAM_BIN:-$here/../../../bin/engram}")" "$work/engram/etcd"
ln -s "$cache/peers/bin/etcd" "$work/etcd/etcd"
[ $# != 0 ] || set -- apiserver/... etcd controlplane/transformation
export CGO_ENABLED=0

# run_on STORE PATTERN: the sandbox keeps the tests from finding an etcd that runs on this machine.
run_on() {
  ENGRAM_PEERS=$work/$1 "$here/../cluster/sandbox.sh" env --chdir="$folder" "$work/tests" -test.v -test.timeout=60m -test.run="$2" \
    </dev/null &>"$log.$1" || true
}

# list_results STORE STATE
list_results() { sed -En "s/^ *--- $2: (\S+) .*/\1/p" "$log.$1" | sort -u; }

passed=0 failed=0
packages=$(go -C "$here" list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{.Dir}}{{end}}' "${@/#/$prefix}")
while read -r package folder; do
  name=${package#"$prefix"} && log=$logs/${name//\//-}
  go -C "$here" test -c -trimpath -vet=off -ldflags=-s -gcflags=all=-dwarf=false -gcflags 'k8s.io/kubernetes/test/...=-N -l -dwarf=false' \
    -o "$work/tests" "$package"
  run_on engram .
  count=$(list_results engram PASS | grep -cv / || true) failures=$(list_results engram FAIL)
  passed=$((passed + count))
  echo "$name: $count passed, $(list_results engram SKIP | grep -cv /) skipped themselves"
  if ! grep -qxE 'PASS|FAIL' "$log.engram"; then
    echo "FAILED: $name did not run to its end; see $log.engram" && failed=$((failed + 1))
  fi
  [ -z "$failures" ] || run_on etcd "^($(grep -v / <<<"$failures" | paste -sd '|'))$"
  while read -r test && [ -n "$test" ]; do
    if grep -qF -- "--- FAIL: $test (" "$log.etcd"; then
      echo "passes on neither: $test"
    else
      echo "FAILED: $test; see $log.engram" && failed=$((failed + 1))
    fi
  done <<<"$failures"
done <<<"$packages"
echo "suite integration tests of kube-apiserver: $passed passed, $failed failed"
[[ $failed = 0 && $passed != 0 ]]
