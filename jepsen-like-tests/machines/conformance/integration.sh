#!/usr/bin/env bash
# Runs the unchanged integration tests of kube-apiserver with Engram as their etcd, and repeats those that fail on etcd. Fails if a
# test passes only there, if an unexpected one passes on neither, or if a package ends without its results. Needs root.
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
# Order: this also downloads the modules.
packages=$(go -C "$here" list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{.Dir}}{{end}}' "${@/#/$prefix}")

# TestEtcdStoragePath reads the fixtures of k8s.io/api at their place in Kubernetes' repository.
mkdir -p "$work"/tree/{test/integration/etcd,staging/src/k8s.io}
ln -s "$(go -C "$here" list -m -f '{{.Dir}}' k8s.io/api)" "$work/tree/staging/src/k8s.io/api"

# After a build with -trimpath, the test servers look for their certificates below these variables, and may add more.
export TEST_SRCDIR=$work TEST_WORKSPACE=modules
for server in kubernetes/cmd/kube-apiserver/app apiextensions-apiserver/pkg/cmd/server; do
  read -r module folder < <(go -C "$here" list -m -f '{{.Path}}@{{.Version}} {{.Dir}}' "k8s.io/${server%%/*}")
  install -D -m 600 -t "$work/modules/$module/${server#*/}/testing/testdata" "$folder/${server#*/}"/testing/testdata/*
done

# run_on STORE PATTERN: the sandbox keeps the tests from finding an etcd that runs on this machine.
run_on() {
  ENGRAM_PEERS=$work/$1 "$here/../cluster/sandbox.sh" env --chdir="$folder" "$work/tests" -test.v -test.timeout=60m -test.run="$2" \
    </dev/null &>"$log.$1"
}

# list_results STORE STATE
list_results() { sed -En "s/^ *--- $2: (\S+) .*/\1/p" "$log.$1" | sort -u; }

passed=0 failed=0
while read -r package folder; do
  name=${package#"$prefix"} && log=$logs/${name//\//-}
  go -C "$here" test -c -trimpath -vet=off -ldflags=-s -gcflags=all=-dwarf=false -gcflags 'k8s.io/kubernetes/test/...=-N -l -dwarf=false' \
    -o "$work/tests" "$package"
  [ "$name" != etcd ] || folder=$work/tree/test/integration/etcd
  run_on engram . && status=0 || status=$?
  count=$(list_results engram PASS | grep -cv / || true) failures=$(list_results engram FAIL)
  passed=$((passed + count))
  echo "$name: $count passed, $(list_results engram SKIP | grep -cv /) skipped themselves"
  if ! grep -qxE 'PASS|FAIL' "$log.engram" || [[ $status != 0 && -z $failures ]]; then
    echo "FAILED: $name did not run to a clean end; see $log.engram" && failed=$((failed + 1))
  fi
  [ -z "$failures" ] || run_on etcd "^($(grep -v / <<<"$failures" | paste -sd '|'))$" || true
  while read -r test && [ -n "$test" ]; do
    if ! grep -qF -- "--- FAIL: $test (" "$log.etcd"; then
      echo "FAILED: $test; see $log.engram" && failed=$((failed + 1))
    elif [ "${test%%/*}" = TestAPIServerTracing ]; then
      [[ $test = */* ]] || echo "NOT RUN: $test: it times out on etcd too"
    else
      echo "FAILED: $test, also on etcd; see $log.engram" && failed=$((failed + 1))
    fi
  done <<<"$failures"
done <<<"$packages"
echo "suite integration tests of kube-apiserver: $passed passed, $failed failed"
[[ $failed = 0 && $passed != 0 ]]
