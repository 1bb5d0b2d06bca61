#!/usr/bin/env bash
# Builds the binary and leaves it in bin/, or in $ENGRAM_BIN_DIR. Called through build/ready.sh.
#
#   build/binary.sh [BUILD] [--suites]   --suites adds the programs of the suites
#   build/binary.sh [BUILD] --store      bin/store/engram, which has no Kubernetes, and bin/engram-harness
#   build/binary.sh --harness            bin/engram-harness alone
#   build/binary.sh [BUILD] --for ARCH   bin/ARCH/engram, the store alone, for x86_64 or aarch64, with a release's C toolchain
#
# Cargo.toml describes the builds dev, quick, measure and release; the default is $ENGRAM_BUILD, or quick. The full release build
# uses the profile that build/profile.sh has left in the cache, if there is one (docs/adr/0018-profile-guided-release.md).
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. build/pgo/settings.sh
. build/toolchain.sh
profile=${ENGRAM_BUILD:-quick}
case ${1:-} in dev | quick | measure | release) profile=$1 && shift ;; esac
[[ $profile != release || ${1:-} = --for ]] || use_release_toolchain

bin=${ENGRAM_BIN_DIR:-bin}
output=$ENGRAM_TARGET_DIR/${profile/dev/debug}
build=(--profile "$profile" --locked)

# A running program cannot be written to, but it can be replaced.
leave() {
  mkdir -p "$bin"
  if ! cmp -s "$output/$1" "$bin/$1"; then
    cp "$output/$1" "$bin/.$1.$$"
    mv "$bin/.$1.$$" "$bin/$1"
  fi
}

if [ "${1:-}" = --harness ]; then
  cargo build "${build[@]}" --package engram-harness --bins
  leave engram-harness
  exit
fi

if [ "${1:-}" = --for ]; then
  [[ ${2:-} =~ ^(x86_64|aarch64)$ ]] || { echo "build: --for takes x86_64 or aarch64" >&2 && exit 2; }
  target=$2-unknown-linux-gnu
  [ -d "$(rustc --print target-libdir --target "$target")" ] || rustup target add "$target"
  use_toolchain "$2"
  export ROCKSDB_LIB_DIR=$ENGRAM_CACHE/rocksdb/$2/${ROCKSDB_LIB_DIR##*/}
  ROCKSDB_ARCH=$2 build/ready.sh
  # A folder of its own keeps the other linker from outdating the build scripts of the tests.
  cargo build "${build[@]}" --target "$target" --target-dir "$ENGRAM_TARGET_DIR/portable" --package engram --no-default-features --bins
  bin=$bin/$2 output=$ENGRAM_TARGET_DIR/portable/$target/${output##*/}
  leave engram
  exit
fi

if [ "${1:-}" = --store ]; then
  cargo build "${build[@]}" --package engram --package engram-harness --no-default-features --bins
  leave engram-harness
  bin=$bin/store
  leave engram
  printf 'build: %s is the store alone, built with the Cargo profile %s\n' "$bin/engram" "$profile" >&2
  exit
fi

if [ "$profile" = dev ]; then
  [ "${1:-}" != --suites ] || build+=(--bin engram-harness --bin engram-kubernetes)
  # Naming one small test gives every dependency the features that it has in `cargo test`, so both share their output.
  cargo build "${build[@]}" --workspace --test wire --bin engram
elif [ "${1:-}" = --suites ]; then
  cargo build "${build[@]}" --package engram-harness --package engram-kubernetes-harness --bins
fi
if [ "${1:-}" = --suites ]; then
  leave engram-harness
  leave engram-kubernetes
fi

description="the release build without a profile; \`make release\` builds a faster one"
if [ -n "$pgo_overridden" ]; then
  description="the release build without a profile, because $pgo_overridden is set"
elif [ "$profile" = release ] && [ -e "$pgo_dir/recorded" ]; then
  read -r counts description <"$pgo_dir/recorded"
  description="the profile-guided release build; $description"
  # LLVM would warn of each function that has changed since the recording, although only its speed is affected.
  build+=("${pgo_flags[@]}" --config "build.rustflags=[\"-Cprofile-use=$pgo_dir/$counts\", \"-Awarnings\"]")
  output=$pgo_output
fi
# The binary is built on its own, so that it does not get the features of the suites' programs.
[ "$profile" = dev ] || cargo build "${build[@]}" --package engram --bin engram
leave engram
[ "$profile" != dev ] || printf 'build: %s is unoptimised; before a benchmark, run `make measure`\n' "$bin/engram" >&2
[ "$profile" != release ] || printf 'build: %s is %s\n' "$bin/engram" "$description" >&2
