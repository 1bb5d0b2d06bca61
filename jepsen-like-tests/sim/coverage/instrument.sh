#!/usr/bin/env bash
# The compiler of run.sh. Cargo passes the path of rustc and its arguments, for the crates of the workspace only.
# Generic code counts its lines only if the crate that instantiates it is instrumented too.
case ${CARGO_PKG_NAME:-} in
  engram-raft | engram-follow | engram-server | engram-sim) exec "$@" -Cinstrument-coverage ;;
  *) exec "$@" ;;
esac
