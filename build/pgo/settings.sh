# shellcheck shell=bash disable=SC2034 # The scripts that source this file use its variables.
# The settings that the instrumented and the profile-guided build must share. Source it in the repository's root.

pgo_host=$(rustc --print host-tuple)
# A profile names functions by their symbols, which depend on the system and on the versions of Rust and of Engram.
pgo_dir=$ENGRAM_CACHE/profile/$pgo_host-rust-$(rustc -V | cut -d' ' -f2)-engram-$(sed -n '0,/^version = /s/^version = "\(.*\)"/\1/p' Cargo.toml)
pgo_output=$ENGRAM_TARGET_DIR/$pgo_host/release
# Cargo ignores the flags below if one of these variables is set, even to an empty value.
pgo_overridden=${RUSTFLAGS+RUSTFLAGS}
pgo_overridden=${pgo_overridden:-${CARGO_ENCODED_RUSTFLAGS+CARGO_ENCODED_RUSTFLAGS}}
# With --target, build scripts are compiled without the flags. LLVM would also count a `select` whose condition is undefined,
# and one such enormous count makes all other code look cold.
pgo_flags=(--target "$pgo_host" --config 'build.rustflags=["-Cllvm-args=-pgo-instr-select=false"]')
