#!/usr/bin/env bash
# Checks the links and the markup of documentation comments. Called through build/ready.sh.
set -euo pipefail
# With --examples, macros and build scripts get the features that they have for the tests, so cargo does not build them again.
# The programs that have no library of their name must then be listed.
RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --locked --quiet --lib --examples \
  --bin engram --bin engram-kubernetes --bin xtask
echo 'suite rustdoc: 1 passed, 0 failed'
