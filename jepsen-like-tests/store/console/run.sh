#!/usr/bin/env bash
# Checks the console's types, then tests it in headless Chromium against real members.
#
#   run.sh [PATTERN]     only the tests whose name matches, and no types
#   CHROMIUM=PROGRAM     another browser than `chromium` on PATH
#   SCREENSHOTS=FOLDER   keep a picture of each view
#   FROM_SOURCE=1        use the scripts and styles of server/console, without rebuilding the binary
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
ENGRAM_BIN=$(realpath "${ENGRAM_BIN:-$here/../../../bin/engram}")
home=${ENGRAM_CACHE:-$HOME/.cache/engram}/console

for program in "${CHROMIUM:=chromium}" npm; do
  if command -v "$program" >/dev/null; then continue; fi
  if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
    printf 'NOT RUN: console: %s is not installed\n' "$program"
    exit
  fi
  apt-get update -qq
  apt-get install -y -qq --no-install-recommends "$program" fonts-dejavu-core >/dev/null
done
CHROMIUM=$(command -v "$CHROMIUM")
export CHROMIUM ENGRAM_BIN

# The tests run in a copy, which keeps node_modules out of the repository.
mkdir -p "$home"
exec 9>"$home/.lock"
flock 9
rm -rf "$home/page" "$home"/*.js
cp "$here"/*.js "$here"/*.json "$home"
cp -r "$here/../../../server/console" "$home/page"
if ! cmp -s "$home/package-lock.json" "$home/installed"; then
  (cd "$home" && npm ci --silent --no-audit --no-fund --ignore-scripts && cp package-lock.json installed)
fi
[ $# -gt 0 ] || "$home/node_modules/.bin/tsc" -p "$home"
node "$home/main.js" "$@"
