#!/usr/bin/env bash
# Runs cargo-nextest on the workspace, with the build of `make test`. Called through build/ready.sh.
#
#   build/nextest.sh run [ARGUMENTS...]    as in: run --run-ignored=all -E 'package(engram-raft)'
#   build/nextest.sh list [ARGUMENTS...]
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
build/fetch.sh nextest
# Many tests wait for timers, so one test for each CPU would leave the machine idle.
export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$(($(nproc) + 4))}
# nextest reports on standard error, and xtask counts tests on standard output.
[ "${1:?usage: build/nextest.sh run|list [ARGUMENTS...]}" != run ] || exec 2>&1
exec build/linted.sh "$ENGRAM_CACHE/tools/bin/cargo-nextest" nextest "$1" \
  --config-file build/nextest.toml --workspace --tests --locked "${@:2}"
