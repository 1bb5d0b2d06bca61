#!/usr/bin/env bash
# Gets the third-party programs of build/fetch/table into $ENGRAM_CACHE.
#
#   build/fetch.sh NAME...           fetches the rows that are missing or out of date
#   build/fetch.sh --check NAME...   fetches nothing, and exits with 1 if a row is missing or out of date
#   build/fetch.sh --list            prints the name, tier and description of each row
#
# The exit status is 3 if this machine only lacks a toolchain or a right; the last line on stderr is then the reason.
set -uo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cache=$(realpath -ms "${ENGRAM_CACHE:-$HOME/.cache/engram}")
export ENGRAM_CACHE=$cache CGO_ENABLED=0
cd "$root/jepsen-like-tests" || exit
# shellcheck source=build/fetch/recipes.sh
. "$root/build/fetch/recipes.sh"
recipe_functions=$(compgen -A function)
table=$(sed -E '/^#/d; s/ *\| */|/g' "$root/build/fetch/table")
exec 3>&2

log() { printf 'fetch: %s: %s\n' "$name" "$*" >&3; }

# Stops the row because of something that this machine lacks.
unavailable() { echo "$*" >"$state.reason" && exit 3; }

# Records the results of a recipe. The row is out of date once one of them is gone.
provides() { ls -dL "$@" >>"$state.new"; }

# is_at_least VERSION COMMAND...: compares VERSION with the first version that the command prints.
is_at_least() { [[ $("${@:2}") =~ [[:space:]v]([0-9]+(\.[0-9]+)*) ]] && printf '%s\n' "$1" "${BASH_REMATCH[1]}" | sort -CV; }

require() {
  case $1 in
    go)
      go -C "$root/jepsen-like-tests/rig/peers/etcd" list -m || unavailable "Go 1.27 or newer is needed"
      # Go compiles faster if it collects garbage less often, and writes no debug information.
      GOFLAGS="-gcflags=all=-dwarf=false $(go env GOFLAGS)"
      # Upstream's releases use Go's first JSON decoder, whose error messages Engram returns too.
      export GOFLAGS GOGC=400 GOEXPERIMENT=nojsonv2
      ;;
    jdk) is_at_least 25 javac --version || unavailable "a JDK 25 or newer is needed" ;;
    maven) is_at_least 3.10 mvn --version || unavailable "Maven 3.10 or newer is needed" ;;
    node) is_at_least 26 node --version || unavailable "Node.js 26 or newer is needed" ;;
    python) is_at_least 3.15 python3 --version || unavailable "Python 3.15 or newer is needed" ;;
    venv) python3 -c 'import ensurepip' || unavailable "Python's venv module is needed" ;;
    npm) type npm || unavailable "npm is needed" ;;
    apt) type apt-get dpkg-deb || unavailable "Debian's apt-get and dpkg-deb are needed" ;;
    *) type "$1" || unavailable "$1 is needed" ;;
  esac
}

# Prints a function of recipes.sh, without comments, and the functions of that file that it calls.
print_recipe() {
  local called
  declare -f "$1"
  for called in $(declare -f "$1" | tail -n +2 | grep -owF "$recipe_functions" | LC_ALL=C sort -u); do print_recipe "$called"; done
}

compute_stamp() {
  print_recipe "$recipe"
  # shellcheck disable=SC2086 # The inputs are patterns.
  [ -z "$inputs" ] || find $inputs \( -name target -o -name node_modules -o -name __pycache__ \) -prune -o -type f -print0 |
    LC_ALL=C sort -z | xargs -0 sha256sum
}

# A stamp file holds the checksum, and then the paths that the recipe provided.
is_current() {
  [ "$(head -n 1 "$state.stamp" 2>/dev/null)" = "$stamp" ] && tail -n +2 "$state.stamp" | xargs -r -d '\n' ls -dL &>/dev/null
}

has_packages() {
  [ ${#packages[@]} = 0 ] || [ "$(dpkg-query -W -f '${db:Status-Status}\n' "${packages[@]}" 2>&1 | sort -u)" = installed ]
}

run_recipe() {
  if ! is_current; then for toolchain in $toolchains; do require "$toolchain"; done; fi
  if ! has_packages; then
    require apt
    [ "$(id -u)" = 0 ] || unavailable "root is needed to install Debian's ${packages[*]}"
    log "installing with apt-get: ${packages[*]}"
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=600 install -y -qq --no-install-recommends "${packages[@]}"
  fi
  # Another process may have fetched the row while this one waited for the lock.
  if is_current; then return; fi
  log "fetching ($description)"
  rm -f "$state.stamp"
  echo "$stamp" >"$state.new"
  "$recipe"
  mv "$state.new" "$state.stamp"
  log "done in $((SECONDS - started)) s"
}

# Sets result[NAME] to 0, 1 or 3, after it has done so for the rows that NAME depends on. Prints a 1 or 3 with its reason.
# Never call this function in a condition: bash would then ignore `set -e` in the recipe.
fetch() {
  local name=$1 state=$cache/fetch/$1 recipe=get_${1//-/_} toolchains dependencies inputs description dependency packages stamp started
  [ -z "${result[$name]:-}" ] || return 0
  IFS='|' read -r _ _ toolchains dependencies inputs description < <(grep "^$name|" <<<"$table")
  result[$name]=0
  for dependency in $dependencies; do
    fetch "$dependency"
    [ "${result[$dependency]}" = 0 ] || result[$name]=${result[$dependency]}
  done
  [ "${result[$name]}" = 0 ] || return 0
  read -ra packages <<<"$(system_packages "$name")"
  stamp=$(compute_stamp | sha256sum) started=$SECONDS || exit 1
  if is_current && has_packages; then return; fi
  [ "$mode" != --check ] || exit 1
  mkdir -p "$cache/fetch" && exec 9>"$state.lock" && flock 9 || exit 1
  rm -f "$state.reason"
  (set -e && shopt -s inherit_errexit; run_recipe) &>"$state.log" </dev/null 4>&- 9>&-
  result[$name]=$?
  if [ -e "$state.reason" ]; then
    result[$name]=3
    echo "3 $name: $(cat "$state.reason")"
  elif [ "${result[$name]}" != 0 ]; then
    tail -n 20 "$state.log" >&2
    result[$name]=1
    echo "1 $name: failed; see $state.log"
  fi
  exec 9>&-
}

fetch_each() { for name; do fetch "$name"; done; }

# Downloads run while Go compiles. The long tier follows alone, because its rows install packages and depend on the others.
fetch_all() {
  local compiled=() downloaded=() long=()
  for name; do
    case $(grep "^$name|" <<<"$table" | cut -d'|' -f2,3) in
      long*) long+=("$name") ;;
      *'|go') compiled+=("$name") ;;
      *) downloaded+=("$name") ;;
    esac
  done
  # Unlike a background job, a pipeline stops on Ctrl-C.
  { { fetch_each "${compiled[@]}" >&4; } | fetch_each "${downloaded[@]}"; } 4>&1
  [ "${PIPESTATUS[*]}" = "0 0" ] || exit 1
  fetch_each "${long[@]}"
}

mode=
case ${1:-} in
  --list) awk -F'|' -v OFS='\t' '$2 != "part" { print $1, $2, $6 }' <<<"$table" && exit ;;
  --check) mode=$1 && shift ;;
esac
for name in "${@:-}"; do
  grep -qxF -e "$name" <(cut -d'|' -f1 <<<"$table") ||
    { echo "fetch: no row is named '$name'. Usage: build/fetch.sh [--check] NAME... | --list" >&2 && exit 2; }
done
declare -A result=()
problems=$(fetch_all "$@" | sort -ru)
status=$?
# Failures sort last, and so decide the exit status.
while read -r code reason && [ -n "$code" ]; do
  echo "fetch: $reason" >&2
  [ "$status" = 1 ] || status=$code
done <<<"$problems"
[ "$status" = 0 ] || exit "$status"
