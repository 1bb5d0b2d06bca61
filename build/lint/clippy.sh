#!/usr/bin/env bash
# The compiler of build/linted.sh. Cargo passes the path of rustc and its arguments, for the crates of the workspace only.
# Cargo does not notice an edit of this file, so lints belong in Cargo.toml.
set -- "$@" --deny=warnings
case " $* " in
  # clippy reads a library when it compiles the unit tests, so the library itself keeps rustc's optimisations.
  *" --crate-type lib "*) exec "$@" ;;
  *" --crate-type proc-macro "*) ;;
  # The tests start thousands of processes, and each would spend most of its start on relocations.
  *) [[ $OSTYPE != linux* ]] || set -- "$@" -Crelocation-model=static ;;
esac
exec clippy-driver "$@"
