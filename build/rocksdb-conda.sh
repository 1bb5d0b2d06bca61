#!/usr/bin/env bash
# Makes librocksdb.a in the current folder from conda-forge's build of RocksDB. build/rocksdb.sh compiles RocksDB if this fails.
#
#   build/rocksdb-conda.sh PACKAGE    PACKAGE is the folder of the crate librocksdb-sys
#
# That build needs Snappy, zlib, zstd and a recent libstdc++. They are linked with it into one object that exports RocksDB's C API.
# The binary therefore needs no library from conda-forge, and this zstd does not clash with that of the crate zstd-sys.
# Release builds can read the files that it writes, because store/rocks selects LZ4 for every column family.
set -euo pipefail
package=$1
compiler=${CXX:-g++}

micromamba create -y -p "$PWD/conda" --override-channels -c conda-forge \
  "rocksdb=${package##*+}=*_default" zlib zstd-static libstdcxx-devel_linux-64=16
# The Rust bindings are generated from the crate's header.
cmp {conda,"$package/rocksdb"}/include/rocksdb/c.h

# conda-forge has Snappy only as a shared library. The crate has its sources, but without this later overload.
cat >snappy-overload.cc <<'END'
#include "snappy/snappy.h"
namespace snappy {
size_t Compress(Source *source, Sink *sink) { return Compress(source, sink, CompressionOptions()); }
}
END
"$compiler" -w -fPIC -DNDEBUG -I"$package" -c "$package"/snappy/snappy{,-sinksource}.cc snappy-overload.cc
ld --relocatable --force-group-allocation --strip-debug --undefined=rocksdb_open -o rocksdb.o \
  snappy*.o conda/lib/lib{rocksdb,z,zstd}.a conda/lib/gcc/*/*/libstdc++.a
objcopy --wildcard --keep-global-symbol='rocksdb_*' rocksdb.o

# Checks that the object links and runs on this system. In Engram, the crate lz4-sys provides LZ4.
"$compiler" -o probe -Iconda/include rocksdb.o conda/lib/liblz4.so -Wl,-rpath,"$PWD/conda/lib" -pthread -x c++ - <<'END'
#include <rocksdb/c.h>
int main() {
  char *error = nullptr;
  rocksdb_options_t *options = rocksdb_options_create();
  rocksdb_options_set_create_if_missing(options, 1);
  rocksdb_t *database = rocksdb_open(options, "database", &error);
  if (error) return 1;
  rocksdb_close(database);
}
END
./probe
ar crs librocksdb.a rocksdb.o
