# shellcheck shell=bash
# The C toolchain of a release. Its programs need only glibc 2.28 (docs/adr/0046-releases-need-only-glibc.md).
# Source this file in the repository's root, after build/env.sh.

# Succeeds if conda-forge has a toolchain for this machine, and micromamba can fetch it.
has_toolchain() { [[ $(uname -sm) =~ ^Linux\ (x86_64|aarch64)$ ]] && command -v micromamba >/dev/null; }

# use_toolchain ARCH: makes cargo compile and link for ARCH with that toolchain, and sets toolchain to its programs' prefix.
use_toolchain() {
  local home=$ENGRAM_CACHE/toolchain/$1 target=$1_unknown_linux_gnu
  build/fetch.sh "toolchain-$1"
  toolchain=$home/bin/$1-conda-linux-gnu
  export "CC_$target=$toolchain-gcc" "CXX_$target=$toolchain-g++" "AR_$target=$toolchain-ar"
  export "CARGO_TARGET_${target^^}_LINKER=$home/bin/link-with-gcc"
  export "BINDGEN_EXTRA_CLANG_ARGS_$target=--sysroot=$home/sysroot ${BINDGEN_EXTRA_CLANG_ARGS:-}"
}

# Makes the following builds those of a release: with the toolchain, and with the fully optimised RocksDB.
use_release_toolchain() {
  export ROCKSDB_LIB_DIR=${ROCKSDB_LIB_DIR%-O1}
  if has_toolchain; then
    use_toolchain "$(uname -m)"
    # An archive from this machine's compiler would need this machine's libraries.
    [[ -e $ROCKSDB_LIB_DIR/portable || $ROCKSDB_LIB_DIR != "$ENGRAM_CACHE"/rocksdb/* ]] || rm -f "$ROCKSDB_LIB_DIR/librocksdb.a"
  else
    echo "build: the binary will need this machine's glibc and C++ library; with micromamba, it needs only glibc 2.28" >&2
  fi
  build/ready.sh
}
