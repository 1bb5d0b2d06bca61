#!/usr/bin/env bash
# Records the profile that build/binary.sh optimises the release with, into the cache. Called by `make profile`, which first
# gets the programs that build/pgo/train.sh uses.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. build/pgo/settings.sh
. build/toolchain.sh
[ -z "$pgo_overridden" ] || { echo "profile: unset $pgo_overridden, which replaces the flags of a profile" >&2 && exit 1; }
profdata=$(rustc --print sysroot)/lib/rustlib/$pgo_host/bin/llvm-profdata
if [ ! -x "$profdata" ]; then
  echo "profile: installing Rust's llvm-tools component" >&2
  rustup component add llvm-tools
fi

use_release_toolchain
raw=$ENGRAM_CACHE/profile/raw
rm -rf "$raw" && mkdir -p "$raw" "$pgo_dir"
cargo build --profile release --locked --package engram --bin engram "${pgo_flags[@]}" \
  --config "build.rustflags=[\"-Cprofile-generate=$raw\"]"
cp "$pgo_output/engram" "$raw/engram"
# With %m, all processes add their counts to one file.
ENGRAM_BIN=$raw/engram LLVM_PROFILE_FILE=$raw/%m.profraw build/pgo/train.sh
"$profdata" merge --output "$raw/merged" "$raw"/*.profraw

# Cargo rebuilds when a flag changes, so each profile gets a name of its own.
counts=$(sha256sum "$raw/merged" | cut -c1-16).profdata
rm -f "$pgo_dir"/*
mv "$raw/merged" "$pgo_dir/$counts"
echo "$counts the profile was recorded on $(date +%F) at commit $(git describe --always --dirty 2>/dev/null || echo unknown)" >"$pgo_dir/recorded"
rm -rf "$raw"
echo "profile: $pgo_dir/$counts" >&2
