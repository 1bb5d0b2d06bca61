#!/usr/bin/env bash
# `cargo install --git` without the settings of build/env.sh and .cargo/config.toml. It compiles RocksDB and a release.
. "$(dirname "$0")/steps.sh"
prepare "cargo install" git make g++ libclang-dev

if ! in_sandbox; then
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  # A repository of the files as they are now: CI's copy of the source has no history.
  git init -q --bare "$work/engram.git"
  git=(git -C "$root" --git-dir="$work/engram.git" --work-tree=. -c user.name=test -c user.email=test@engram.invalid)
  "${git[@]}" add --all
  "${git[@]}" commit -q --no-gpg-sign -m source
  unset "${!ROCKSDB_@}" "${!CARGO_PROFILE_@}" "${!CARGO_PKG_@}" "${!CARGO_MANIFEST_@}" LIBCLANG_PATH BINDGEN_EXTRA_CLANG_ARGS \
    RUSTFLAGS CARGO_ENCODED_RUSTFLAGS CARGO_TARGET_DIR CARGO_INCREMENTAL
  (cd "$work" && TMPDIR=$work cargo install --locked --git "file://$work/engram.git" engram --root installed)
  ENGRAM_BIN=$work/installed/bin/engram "$cluster/sandbox.sh" "$(realpath "$0")"
  exit
fi

begin_suite "$suite"
engram dev --data-dir one >dev.log 2>&1 &
soon grep 'ready in' dev.log
engram ctl put greeting hello >/dev/null
holds_now "the installed binary stores keys" prints hello engram ctl get greeting
soon kubectl create deployment web --image=demo
holds_now "and rolls a Deployment out" kubectl rollout status deployment/web --timeout=180s
