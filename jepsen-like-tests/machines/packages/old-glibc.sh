#!/usr/bin/env bash
# The programs of a release, in a root that has glibc 2.28 and no other library.
# Without $ENGRAM_DIST, the suite builds the store with a release's toolchain, and tests that.
. "$(dirname "$0")/../cluster/checks.sh"
suite="packages, old glibc" arch=$(uname -m)
if ! in_sandbox; then
  command -v micromamba >/dev/null || not_run "glibc 2.28 comes from conda-forge, with micromamba"
  [ -z "${ENGRAM_DIST:-}" ] || ENGRAM_DIST=$(realpath "$ENGRAM_DIST")
  "$root/build/fetch.sh" "toolchain-$arch"
  [ -n "${ENGRAM_DIST:-}" ] || "$root/build/ready.sh" build/binary.sh "${ENGRAM_BUILD:-dev}" --for "$arch"
  exec "$cluster/sandbox.sh" "$(realpath "$0")"
fi
begin_suite "$suite"

ctl() { chroot old /bin/engram ctl --endpoints=localhost:2379 "$@"; }
names_a_library_path() { readelf --dynamic old/bin/engram* | grep -E 'RPATH|RUNPATH'; }
start_member() {
  chroot old /bin/engram server --data-dir=/data --peer-auto-tls --{listen,initial-advertise}-peer-urls=https://localhost:2380 \
    >>member.log 2>&1 &
}

mkdir -p old/{bin,etc,tmp}
cp -a "$ENGRAM_CACHE/toolchain/$arch/sysroot/lib64" old/
ln -s lib64 old/lib
cp /etc/hosts old/etc/
echo 'hosts: files' >old/etc/nsswitch.conf
mount --mkdir -t proc -o ro proc old/proc
if [ -n "${ENGRAM_DIST:-}" ]; then
  for archive in "$ENGRAM_DIST"/engram-*-linux-*.tar.gz; do tar -C old/bin -xf "$archive" --strip-components=1; done
else
  cp "$root/bin/$arch/engram" old/bin/
fi

holds_now "the root has glibc 2.28" prints 'release version 2\.28' chroot old /lib64/libc.so.6
holds_now "the binary starts there" chroot old /bin/engram version
holds_now "it looks for no library in the builder's folders" fails names_a_library_path
start_member
holds "a client resolves a name, and stores a key" ctl put greeting hello
holds_now "RocksDB merges its tables" ctl defrag
holds_now "a snapshot is saved" ctl snapshot save /snapshot
holds_now "and restored" chroot old /bin/engram util snapshot restore /snapshot --data-dir=/restored
kill -KILL $! && { wait $! || true; } 2>/dev/null
start_member
holds "the key survives a crash" prints hello ctl get greeting
if [ -n "${ENGRAM_DIST:-}" ]; then
  holds_now "the harness checks that member" chroot old /bin/engram-harness check --endpoints localhost:2379 --seconds 2
fi
kill $!
holds_now "the member stops cleanly" wait $!
if [ -n "${ENGRAM_DIST:-}" ]; then
  holds_now "the .deb asks for no newer glibc" prints '^libc6 (>= 2\.28),' dpkg-deb --field "$ENGRAM_DIST"/engram_*.deb Depends
  chroot old /bin/engram dev >dev.log 2>&1 &
  holds "the control plane starts" grep 'ready in' dev.log
fi
