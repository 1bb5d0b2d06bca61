#!/usr/bin/env bash
# Runs a command whose cargo compiles the workspace with clippy, so that one pass both lints and builds the tests.
#
#   build/linted.sh cargo build --workspace --all-targets
set -euo pipefail
RUSTC_WORKSPACE_WRAPPER=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)/lint/clippy.sh exec "$@"
