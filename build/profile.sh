#!/usr/bin/env bash
# Records how often each part of the binary runs, for build/binary.sh: writes build/profile-RUST.gz. Called through
# build/ready.sh; it takes some 30 minutes on two cores. To be run when Rust's version changes, and before a release
# whose busiest code has changed: a function that differs from the recorded one is compiled without its counts.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
system=$(rustc -vV | sed -n 's/^host: //p')
merge=$(rustc --print sysroot)/lib/rustlib/$system/bin/llvm-profdata
if [ ! -x "$merge" ]; then
  printf 'profile: llvm-profdata is missing: run `rustup component add llvm-tools`\n' >&2
  exit 1
fi
build/binary.sh quick --suites

raw=$ENGRAM_CACHE/profile/raw
rm -rf "$raw" && mkdir -p "$raw"
cargo build --profile release --locked --package engram --bins --target "$system" \
  --config "build.rustflags=[\"-Cprofile-generate=$raw\"]"
cp "$ENGRAM_TARGET_DIR/$system/release/engram" "$ENGRAM_CACHE/profile/engram"

export ENGRAM_BIN=$ENGRAM_CACHE/profile/engram LLVM_PROFILE_FILE=$raw/%m-%p.profraw
bin/engram-harness bench --seconds=1
bin/engram-kubernetes bench --rounds=1 --replicas=200 --large-percent=10
bin/engram-kubernetes bench-controllers --pods=1000 --nodes=100 --objects=5000 --changes=10
bin/engram-kubernetes kubectl
# LLVM also counts a `select` whose condition is undefined. One such count would make all other code look cold, so a
# count with more than 13 digits becomes 0.
for file in "$raw"/*.profraw; do
  "$merge" show "$file" | grep -E '^Maximum internal block count: [0-9]{14}' >/dev/null || continue
  "$merge" show --text --all-functions "$file" |
    awk '/^#/ { is_count = /Counter Values/ } is_count && /^[0-9]+$/ && length($0) > 13 { $0 = 0 } 1' >"$file.text"
  mv "$file.text" "$file"
done
# A function that never ran is compiled for size, but one that the profile lacks is compiled for speed. So only the
# smallest of those, with under 6 counters, are left out: they are half of the file.
"$merge" merge --text --output - "$raw"/*.profraw | awk -v RS= -v FS='\n' -v ORS='\n\n' '
  NR == 1 || $5 >= 6 { print; next }
  { for (i = 7; i < 7 + $5; i++) if ($i > 0) { print; next } }' >"$raw/text"
"$merge" merge --output "$raw/all" "$raw/text"
recorded=build/profile-$(rustc -vV | sed -n 's/^release: //p').gz
rm -f build/profile-*.gz
gzip -9n <"$raw/all" >"$recorded"
rm -rf "$raw" "$ENGRAM_CACHE/profile/engram"
printf 'profile: %s (%d kB)\n' "$recorded" $(($(stat -c %s "$recorded") / 1000))
