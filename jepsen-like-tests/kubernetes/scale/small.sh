#!/usr/bin/env bash
# Runs the scenarios of `make scale` with a few nodes. It checks that no request fails and no node or pod is lost, and sets no
# limits on time or memory.
#
#   small.sh NODES
set -euo pipefail
for scenario in cluster kubelets churn; do
  "${ENGRAM_CACHE:-$HOME/.cache/engram}/clients/go/scale" "$scenario" --engram="${ENGRAM_BIN:-bin/engram}" --nodes="$1" \
    --pods-per-node=4 --changes=2 --duration=5s --timeout=5m --goals=false
done
