#!/usr/bin/env bash
# Runs seeds on a simulation that counts its lines, and reports the lines of consensus and of the member that never ran.
#
#   jepsen-like-tests/sim/coverage/run.sh SEEDS
set -euo pipefail
seeds=${1:?usage: run.sh SEEDS}
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
cd "$here/../../.."
. build/env.sh
home=$ENGRAM_TARGET_DIR/sim-coverage
llvm=$(rustc --print sysroot)/lib/rustlib/$(rustc --print host-tuple)/bin
[ -x "$llvm/llvm-cov" ] || rustup component add llvm-tools
simulation=$home/debug/engram-sim

# Naming one small test gives every dependency the features that it has in `cargo test`, so both share their output.
RUSTC_WORKSPACE_WRAPPER=$here/instrument.sh CARGO_BUILD_BUILD_DIR=$ENGRAM_TARGET_DIR CARGO_TARGET_DIR=$home \
  cargo build --locked --workspace --test wire --bin engram-sim

rm -f "$home/counts.profraw"
status=0
# The counters are not atomic, so a second thread would falsify them.
LLVM_PROFILE_FILE=$home/counts.profraw "$simulation" --seeds "$seeds" --threads 1 >"$home/seeds.txt" || status=$?
"$llvm/llvm-profdata" merge --sparse --output "$home/counts" "$home/counts.profraw"
"$llvm/llvm-cov" export --format=lcov --skip-functions --instr-profile "$home/counts" "$simulation" |
  "$here/report.py" "$home/unreached.txt"
cat "$home/seeds.txt"
exit "$status"
