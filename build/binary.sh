#!/usr/bin/env bash
# Builds the binary and leaves it at bin/engram. Called through build/ready.sh.
#
#   build/binary.sh [quick|release] [--suites]     with the programs of the suites
#   build/binary.sh --harness                      bin/engram-harness alone
#
# The release is compiled by a profile (docs/adr/0018-the-release-has-a-profile.md). It holds for one system and one
# version of Rust, since the names of functions contain both.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
profile=quick
case ${1:-} in quick | release) profile=$1 && shift ;; esac

output=$ENGRAM_TARGET_DIR/$profile
build=(--profile "$profile" --locked)
last_crate=()
if [ "$profile" = release ]; then
  system=$(rustc -vV | sed -n 's/^host: //p')
  recorded=build/profile-$(rustc -vV | sed -n 's/^release: //p').gz
  if [ "$system" = x86_64-unknown-linux-gnu ] && [ -e "$recorded" ]; then
    counts=$ENGRAM_CACHE/profile/$(sha256sum "$recorded" | cut -c1-16).profdata
    if [ ! -e "$counts" ]; then
      mkdir -p "$ENGRAM_CACHE/profile"
      gzip -dc "$recorded" >"$counts.$$" && mv "$counts.$$" "$counts"
    fi
    build+=(--target "$system" --config "build.rustflags=[\"-Cprofile-use=$counts\"]")
    # Rust links with lld on this system, which can keep one copy of functions that have the same code.
    build+=(--config 'build.rustflags=["-Clink-arg=-Wl,--icf=all"]')
    # For a small binary: less inlining than LLVM's 3000 for hot calls and 45 for cold ones, and relocations as a
    # bitmap, which glibc reads from 2.36 on.
    build+=(--config 'build.rustflags=["-Cllvm-args=-hot-callsite-threshold=1000 -inline-cold-callsite-threshold=15"]')
    if printf '%s\n' 'glibc 2.36' "$(getconf GNU_LIBC_VERSION)" | sort --check=quiet --version-sort; then
      build+=(--config 'build.rustflags=["-Clink-arg=-Wl,-z,pack-relative-relocs"]')
    fi
    # One module, functions at multiples of 4 bytes, and strings that share their ends. Fat LTO is not in Cargo.toml,
    # where it would also slow down `cargo install` and the recording of the profile.
    last_crate=(-Clto=fat -Cllvm-args=-align-all-functions=2 '-Clink-arg=-Wl,-O2')
    output=$ENGRAM_TARGET_DIR/$system/release
  else
    printf 'build: no profile for %s and this system: the binary will be slower\n' "$(rustc -V)" >&2
  fi
fi

# A running program cannot be written to, but it can be replaced.
leave() {
  mkdir -p bin
  if ! cmp -s "$output/$1" "bin/$1"; then
    cp "$output/$1" "bin/.$1.$$"
    mv "bin/.$1.$$" "bin/$1"
  fi
}

if [ "${1:-}" = --harness ]; then
  cargo build "${build[@]}" --package engram-harness --bins
  leave engram-harness
  exit
fi
# On its own: asked for together with others it would be built with their features, and anew for `make run`.
cargo rustc "${build[@]}" --package engram --bin engram -- "${last_crate[@]}"
if [ "${1:-}" = --suites ]; then
  cargo build "${build[@]}" --package engram-harness --package engram-kubernetes-harness --bins
  leave engram-harness
  leave engram-kubernetes
fi
leave engram
