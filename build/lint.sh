#!/usr/bin/env bash
# Runs the usual linters on every shell, Go, Python and JavaScript file that build/lint/exempt does not list.
#
#   build/lint.sh         leaves out `go vet` in modules that import Kubernetes, where it compiles for minutes
#   build/lint.sh --all   leaves out nothing
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
tools=${ENGRAM_CACHE:-$HOME/.cache/engram}/tools
exempt=$(grep -v '^#' build/lint/exempt)
mode=${*:-}
[[ $mode =~ ^(--all)?$ ]] || { echo "usage: build/lint.sh [--all]" >&2 && exit 2; }
passed=0 failed=0

fail() {
  printf 'FAILED: %s\n' "$1"
  failed=$((failed + 1))
}

# Prints the name of the linter for a file, if there is one.
linter_for() {
  local first_line
  case ${1##*/} in
    *.sh | *.bash) echo shellcheck ;;
    *.go) echo go ;;
    *.py) echo ruff-mypy ;;
    *.js | *.mjs | *.cjs) echo eslint ;;
    *.*) ;;
    *) read -rn 80 first_line <"$1" && [[ $first_line =~ ^#!.*[/\ ](ba|da)?sh($|\ ) ]] && echo shellcheck ;;
  esac
}

# Fetches a linter, with the exit status of build/fetch.sh.
fetch_linter() {
  if [ "$1" != go ]; then
    build/fetch.sh "$1"
  elif ! go -C jepsen-like-tests/rig/peers/etcd list -m &>/dev/null; then
    echo "Go 1.27 or newer is needed" && return 3
  fi
}

lint_shellcheck() { "$tools/bin/shellcheck" --norc --external-sources --source-path=SCRIPTDIR "$1"; }

lint_go() {
  local difference module findings
  difference=$("$(go -C jepsen-like-tests/rig/peers/etcd env GOROOT)/bin/gofmt" -d "$1" 2>&1)
  [ -z "$difference" ] || { echo "$difference" && return 1; }
  module=$(go -C "${1%/*}" env GOMOD)
  if [ "$module" = /dev/null ]; then
    go vet "$1"
  elif [ "$mode" != --all ] && grep -q 'k8s\.io/' "$module"; then
    echo "$1: only build/lint.sh --all runs go vet here"
  else
    # These are the settings of build/fetch.sh, so Go's build cache has most packages already.
    findings=$(CGO_ENABLED=0 go -C "${1%/*}" vet -trimpath -gcflags=all=-dwarf=false . 2>&1) && return
    # go vet reads the whole package. Findings in its exempt files do not count.
    ! grep -vE "^#|(^|/)($(sed -n "s|^${1%/*}/||p" <<<"$exempt" | paste -sd'|')):[0-9]+:[0-9]+: " <<<"${findings:-go vet failed}"
  fi
}

lint_ruff_mypy() {
  "$tools/python/bin/ruff" check --quiet --isolated --no-cache "$1" || return
  case /$1 in
    /jepsen-like-tests/* | */tests/* | */test_*.py | *_test.py) ;;
    *) "$tools/python/bin/mypy" --strict --no-error-summary --cache-dir="$tools/python/mypy-cache" "$1" ;;
  esac
}

lint_eslint() { "$tools/eslint/node_modules/.bin/eslint" --config "$tools/eslint/eslint.config.mjs" --max-warnings 0 "$1"; }

# An exported tree or a shallow clone cannot show that the list has not grown.
released=$(git -C "${ENGRAM_CLONE:-.}" ls-tree -r --name-only a2f4e30e 2>/dev/null) || released=$exempt
for file in $exempt; do
  [ -f "$file" ] || fail "$file is gone; remove it from build/lint/exempt"
  # The release has the folders of jepsen-like-tests one level higher.
  grep -qxF -e "$file" -e "${file%%/*}/${file#*/*/}" <<<"$released" || fail "$file is newer than release 0.2.0; remove it from build/lint/exempt"
done

declare -A files=()
while read -r file; do
  linter=$(linter_for "$file")
  [ -z "$linter" ] || files[$linter]+=$file$'\n'
done < <(
  find . \( -name .git -o -name target -o -name node_modules -o -path ./bin -o -path ./dist -o -path ./engram-dev \) -prune -o \
    -type f -regextype egrep -regex '.*(\.(sh|bash|go|py|[mc]?js)|/[^./]+)' -printf '%P\n' | grep -vxF "$exempt" | sort
)

for linter in shellcheck go ruff-mypy eslint; do
  [ -n "${files[$linter]:-}" ] || continue
  output=$(fetch_linter "$linter" 2>&1)
  case $? in
    0) ;;
    3) echo "NOT RUN: $linter: $(tail -n 1 <<<"$output" | sed "s/^fetch: $linter: //")" && continue ;;
    *) fail "$output" && continue ;;
  esac
  while read -r file; do
    if "lint_${linter//-/_}" "$file" </dev/null; then passed=$((passed + 1)); else fail "$file"; fi
  done <<<"${files[$linter]%$'\n'}"
done
[ $((passed + failed)) = 0 ] || echo "suite linters: $passed passed, $failed failed"
[ "$failed" = 0 ]
