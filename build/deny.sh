#!/usr/bin/env bash
# Checks the dependencies against deny.toml. Needs `make fetch WHAT=cargo-deny`.
#
#   build/deny.sh                licences, bans and sources
#   build/deny.sh --advisories   also security advisories, whose database is downloaded
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
deny=${ENGRAM_CACHE:-$HOME/.cache/engram}/tools/bin/cargo-deny
checks=(licenses bans sources)
if [ "${1:-}" = --advisories ]; then
  if "$deny" fetch db; then checks+=(advisories); else echo "NOT RUN: advisories: their database cannot be downloaded"; fi
fi
failed=0
for check in "${checks[@]}"; do
  "$deny" --locked check --hide-inclusion-graph "$check" 2>&1 || { echo "FAILED: $check" && failed=$((failed + 1)); }
done
echo "suite cargo-deny: $((${#checks[@]} - failed)) passed, $failed failed"
[ "$failed" = 0 ]
