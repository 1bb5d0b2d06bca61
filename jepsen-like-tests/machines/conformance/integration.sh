#!/usr/bin/env bash
# Runs the unchanged integration tests of kube-apiserver with Engram as their etcd, and repeats those that fail on etcd. Fails if a
# test passes only there, if many pass on neither, or if a package ends without its results. Needs root.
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

# After a build with -trimpath, the test servers look for their certificates below these variables, and may add more.
export TEST_SRCDIR=$work TEST_WORKSPACE=modules
for server in kubernetes/cmd/kube-apiserver/app apiextensions-apiserver/pkg/cmd/server; do
  read -r module folder < <(go -C "$here" list -m -f '{{.Path}}@{{.Version}} {{.Dir}}' "k8s.io/${server%%/*}")
  install -D -m 600 -t "$work/modules/$module/${server#*/}/testing/testdata" "$folder/${server#*/}"/testing/testdata/*
done

# run_on STORE PATTERN: the sandbox keeps the tests from finding an etcd that runs on this machine.
run_on() {
  ENGRAM_PEERS=$work/$1 "$here/../cluster/sandbox.sh" env --chdir="$folder" "$work/tests" -test.v -test.timeout=60m -test.run="$2" \
    </dev/null &>"$log.$1" || true
}

# list_results STORE STATE
list_results() { sed -En "s/^ *--- $2: (\S+) .*/\1/p" "$log.$1" | sort -u; }

passed=0 failed=0 neither=0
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
      [[ $test = */* ]] || { echo "passes on neither: $test" && neither=$((neither + 1)); }
    else
      echo "FAILED: $test; see $log.engram" && failed=$((failed + 1))
    fi
  done <<<"$failures"
done <<<"$packages"
if ((neither > 2 + passed / 20)); then
  echo "FAILED: $neither tests pass on neither store, so the setup is at fault; see $logs" && failed=$((failed + 1))
fi
echo "suite integration tests of kube-apiserver: $passed passed, $failed failed"
[[ $failed = 0 && $passed != 0 ]]
