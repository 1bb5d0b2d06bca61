#!/usr/bin/env bash
# go-licences.sh MODULE PACKAGE [MODULE PACKAGE]...: prints the licences of all code that these Go programs link.
#
# The texts come from Go's module cache and from the Go toolchain. A module without a text is an error.
set -euo pipefail
export LC_ALL=C CGO_ENABLED=0
shopt -s nullglob nocaseglob extglob
declare -A visited printed_under

# print_text LABEL FILE: prints each distinct text once, and refers to it afterwards.
print_text() {
  local sum
  sum=$(sha256sum <"$2")
  if [ -n "${printed_under[$sum]:-}" ]; then
    printf '\n--- %s: the same text as %s\n' "$1" "${printed_under[$sum]}"
  else
    printed_under[$sum]=$1
    printf '\n--- %s\n\n' "$1"
    cat "$2"
  fi
}

# print_folder ROOT FOLDER: prints the licence files from a module's root down to one of its packages.
print_folder() {
  local file has_text=false
  [ -z "${visited[$2]:-}" ] || return 0
  visited[$2]=1
  [ "$1" = "$2" ] || print_folder "$1" "${2%/*}"
  for file in "$2"/@(licen[cs]e|copying|notice|patents)!(*.go); do
    [ -f "$file" ] || continue
    print_text "${file#"$modules"/}" "$file"
    has_text=true
  done
  [ "$1" != "$2" ] || "$has_text" || { echo "licences: ${1#"$modules"/} has no licence file" >&2 && exit 1; }
}

modules=$(go env GOMODCACHE)
toolchain=$(go -C "$1" env GOROOT)/LICENSE
# Debian's Go keeps its licence with the documentation.
[ -e "$toolchain" ] || toolchain=$(printf '%s\n' /usr/share/doc/golang-*-src/copyright | tail -n 1)
echo "The licences of the code in the programs of this package."
print_text "The standard library of Go" "$toolchain"
while [ $# != 0 ]; do
  packages=$(go -C "$1" list -deps -f '{{with .Module}}{{if not .Main}}{{.Dir}}|{{$.Dir}}{{end}}{{end}}' "$2" | sort)
  while IFS='|' read -r module package; do print_folder "$module" "$package"; done <<<"$packages"
  shift 2
done
