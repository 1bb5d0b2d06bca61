#!/usr/bin/env bash
# Tests build/fetch.sh in a copy that has a table and recipes of its own.
set -uo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work"/{build/fetch,jepsen-like-tests}
cp "$(dirname "$0")/../fetch.sh" "$work/build"
cd "$work" || exit
export ENGRAM_CACHE=$work/cache
echo 1 >jepsen-like-tests/input
cat >build/fetch/table <<'END'
good      | test |                |        | input | succeeds
broken    | test |                |        |       | fails halfway
lacking   | test | absent-program |        |       | lacks a toolchain
dependent | long |                | broken |       | depends on a row that fails
compiled  | test | go             |        |       | waits for the next row
received  | test |                |        |       | lets the previous row finish
END
cat >build/fetch/recipes.sh <<'END'
system_packages() { :; }
helper() { echo v1 >>"$cache/good"; }
get_good() { helper; provides "$cache/good"; }
get_broken() { (exit 3); true; }
get_lacking() { :; }
get_dependent() { :; }
go() { :; }
get_compiled() { timeout 60 sh -c 'until [ -e "$0" ]; do sleep 0.1; done' "$cache/received"; }
get_received() { touch "$cache/received"; }
END
passed=0 failed=0

# expect DESCRIPTION STATUS COMMAND...
expect() {
  "${@:3}" 2>stderr
  if [ $? = "$2" ]; then passed=$((passed + 1)); else failed=$((failed + 1)) && echo "FAILED: $1"; fi
}

# expect_check DESCRIPTION STATUS COMMAND...: the status of --check after COMMAND has changed a current row.
expect_check() {
  build/fetch.sh good 2>stderr && "${@:3}"
  expect "$1" "$2" build/fetch.sh --check good
}

expect "a recipe stops at its first error" 1 build/fetch.sh broken good
expect "a failure does not stop the other rows" 0 build/fetch.sh --check good
expect "a row fails with its dependency" 1 build/fetch.sh dependent
expect "a missing toolchain has its own status" 3 build/fetch.sh lacking good
expect "the last line is the reason" 0 test "$(tail -n 1 stderr)" = "fetch: lacking: absent-program is needed"
expect "a current row is not fetched again" 0 test "$(cat cache/good)" = v1
expect "a failure outweighs a missing toolchain" 1 build/fetch.sh broken lacking
expect "a download does not wait for a compiler" 0 build/fetch.sh compiled received
expect "an unknown name is rejected" 2 build/fetch.sh unknown
expect_check "a stamp covers the inputs" 1 sed -i s/1/2/ jepsen-like-tests/input
expect_check "a stamp covers the functions that a recipe calls" 1 sed -i s/v1/v2/ build/fetch/recipes.sh
expect_check "a stamp does not cover other recipes" 0 sed -i s/true/false/ build/fetch/recipes.sh
expect_check "a deleted result is noticed" 1 rm cache/good
echo "suite fetch: $passed passed, $failed failed"
[ "$failed" = 0 ]
