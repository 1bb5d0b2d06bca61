#!/usr/bin/env bash
# Compiles RocksDB once into $ROCKSDB_LIB_DIR/librocksdb.a, so that no other build has to. Called by build/ready.sh.
# For a folder whose name ends in -O1, which no release links, it first tries build/rocksdb-conda.sh.
#
# The sources, their list and version are those of the workspace's own librocksdb-sys (Cargo.lock). Sixteen units include
# all of them, as RocksDB's own `make unity.a` does with one: a file by itself spends most of its time on the same headers.
# The defines are those of that package's build script. The level is -O2, as in RocksDB's own release, unless the folder's
# name ends in -O1. Where the system is not Linux, that build script compiles the archive itself.
# The toolchain of a release compiles the -O2 archive if micromamba is installed, and any archive for the processor $ROCKSDB_ARCH.
# Such an archive contains its C++ library, so any linker can use it.
# Progress: one line that moves on a terminal, a plain line every half minute elsewhere.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# shellcheck source=build/env.sh
. "$root/build/env.sh"
cd "$root"
. build/toolchain.sh

archive=$ROCKSDB_LIB_DIR/librocksdb.a
output=$ENGRAM_CACHE/rocksdb/build
log=$ENGRAM_CACHE/rocksdb/build.log
units=16
level=-O2
[[ $ROCKSDB_LIB_DIR != *-O1 ]] || level=-O1
arch=${ROCKSDB_ARCH:-$(uname -m)} toolchain=''
if [ -n "${ROCKSDB_ARCH:-}" ] || { [ "$level" = -O2 ] && has_toolchain; }; then
  use_toolchain "$arch"
  export CXX=$toolchain-g++
fi
rm -rf "$output"
mkdir -p "$ROCKSDB_LIB_DIR" "$output"

folder_of() {
  cargo metadata --format-version 1 --locked 2>/dev/null |
    grep -o "\"manifest_path\":\"[^\"]*/$1-[^\"]*\"" | head -n 1 | cut -d'"' -f4 | xargs -r dirname
}
package=$(folder_of librocksdb-sys) || true
lz4=$(folder_of lz4-sys) || true
if [ -z "$package" ] || [ -z "$lz4" ]; then
  printf 'build: cargo cannot fetch the sources of RocksDB; `cargo fetch --locked` says why\n' >&2
  exit 1
fi

# Writes the units: the files of the list in its order, about as many bytes in each.
write_units() {
  local file
  while read -r file; do
    [ "$file" = util/build_version.cc ] || stat -c '%s %n' "$file"
  done < <(tr -d '\r' <"$package/rocksdb_lib_sources.txt") |
    awk -v units="$units" -v output="$output" '
      { size[NR] = $1; name[NR] = $2; total += $1 }
      END {
        for (i = 1; i <= NR; i++) {
          printf "#include \"%s\"\n", name[i] > sprintf("%s/%02d.cc", output, int(before * units / total))
          before += size[i]
        }
      }'
}

flags=(
  -std=c++20 "$level" -w -fPIC -ffunction-sections -fdata-sections -include cstdint
  -DNDEBUG=1 -DLZ4=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION
  -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT
  -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT
  -I"$package/rocksdb/include" -I"$package/rocksdb" -I"$package" -I"$lz4/liblz4/lib"
)
[ "$arch" != aarch64 ] || flags+=(-march=armv8-a+crc+crypto)

compile_units() {
  (cd "$package/rocksdb" && write_units)
  cp "$package/build_version.cc" "$output/"
  # A unit takes up to 1.3 GB of memory.
  printf '%s\0' "$output"/*.cc |
    xargs -0 -P "$(nproc)" -I{} "${CXX:-g++}" "${flags[@]}" -c {} -o {}.o
  [ -z "$toolchain" ] || include_cxx_library
  "${toolchain:+$toolchain-}ar" crs "$output/librocksdb.a" "$output"/*.o
}

# Replaces the units by one object that exports only RocksDB's C API.
include_cxx_library() {
  "$toolchain-ld" --relocatable --force-group-allocation -o "$output/all" "$output"/*.o "$("$CXX" -print-file-name=libstdc++.a)"
  rm "$output"/*.o
  "$toolchain-objcopy" --wildcard --keep-global-symbol='rocksdb_*' "$output/all" "$output/rocksdb.o"
}

compile_by_cargo() {
  units=$(wc -l <"$package/rocksdb_lib_sources.txt")
  # Without these the package's build script compiles its bundled sources.
  env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC CARGO_TARGET_DIR="$output" \
    cargo build --quiet --locked --release -p librocksdb-sys &&
    find "$output/release/build" -path '*/librocksdb-sys/*/out/librocksdb.a' -exec cp {} "$output/" \;
}

compiled() { find "$output" -name '*.o' 2>/dev/null | wc -l; }
progress() {
  local seconds=$((SECONDS - started))
  printf 'build: RocksDB %s, once on this machine: %d of %d parts, %d:%02d' \
    "$level" "$(compiled)" $((units + 1)) $((seconds / 60)) $((seconds % 60))
}

install_archive() {
  cp "$output/librocksdb.a" "$archive.new.$$"
  mv "$archive.new.$$" "$archive"
  if [ -n "$toolchain" ]; then touch "$ROCKSDB_LIB_DIR/portable"; else rm -f "$ROCKSDB_LIB_DIR/portable"; fi
  rm -rf "$output"
  printf 'build: RocksDB is in %s (%d s)\n' "$archive" $((SECONDS - started)) >&2
}

started=$SECONDS
if [ "$level" = -O1 ] && [ "$(uname -m),$arch" = x86_64,x86_64 ] && command -v micromamba >/dev/null; then
  printf 'build: downloading RocksDB from conda-forge, once on this machine\n' >&2
  if (cd "$output" && "$root/build/rocksdb-conda.sh" "$package") >"$output-conda.log" 2>&1; then
    install_archive
    exit
  fi
  printf 'build: compiling RocksDB instead; the reason is in %s\n' "$output-conda.log" >&2
  rm -rf "$output" && mkdir "$output"
fi
# In a process group of its own, so that stopping this stops the compilers too.
set -m
if [ "$(uname -s)" = Linux ]; then compile_units >"$log" 2>&1 & else compile_by_cargo >"$log" 2>&1 & fi
compiler=$!
set +m
trap 'kill -- "-$compiler" 2>/dev/null || true' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM
next_line=0
while kill -0 "$compiler" 2>/dev/null; do
  if [ -t 2 ]; then
    printf '\r%s ' "$(progress)" >&2
  elif [ $((SECONDS - started)) -ge "$next_line" ]; then
    printf '%s\n' "$(progress)" >&2
    next_line=$((SECONDS - started + 30))
  fi
  sleep 1
done
[ -t 2 ] && printf '\n' >&2
if ! wait "$compiler"; then
  tail -n 20 "$log" >&2
  printf 'build: RocksDB did not compile; the whole output is in %s\n' "$log" >&2
  exit 1
fi

install_archive
