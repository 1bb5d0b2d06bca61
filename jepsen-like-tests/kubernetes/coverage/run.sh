#!/usr/bin/env bash
# Runs the comparisons on a kube-apiserver that counts its statements, and reports which statements they reached.
# `make long PART=coverage` gets the programs first. The unreached statements are listed in the cache, in coverage/unreached.txt.
# With the argument `controllers`, it does the same for the scripted scenarios on kube-controller-manager and kube-scheduler, and the
# list is in coverage-controllers/unreached.txt.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
home=${ENGRAM_CACHE:-$HOME/.cache/engram}/coverage${1:+-$1}
export ENGRAM_PEERS=$home/bin GOCOVERDIR=$home/counters
rm -rf "$GOCOVERDIR" && mkdir "$GOCOVERDIR"

report=(jepsen-like-tests/kubernetes/coverage/report.py "$home/profile")
if [ "${1:-}" = controllers ]; then
  bin/engram-kubernetes controllers
  report+=(--controllers)
else
  bin/engram-kubernetes record --check
  for suite in diff bad-input webhooks front-end kubectl; do bin/engram-kubernetes "$suite"; done
fi

go -C jepsen-like-tests/rig/peers/kubernetes tool covdata textfmt -i "$GOCOVERDIR" -o "$home/profile"
"${report[@]}" --list . >"$home/unreached.txt" || true
echo "$home/unreached.txt lists the statements that were not reached"
"${report[@]}"
