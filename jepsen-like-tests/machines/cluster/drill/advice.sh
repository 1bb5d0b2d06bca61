# shellcheck shell=bash
# Runs the advice of `engram cluster status` as it is printed. Source this file after servers.sh.

status_on() { cluster_on "$1" status "${@:2}"; }

# advises SERVER PATTERN: whether a finding matches.
advises() { { status_on "$1" -o json || true; } | jq -r '.advice[]' | grep -e "$2"; }

# find_advice SERVER PATTERN: prints the first advised command that matches, with its line breaks.
find_advice() {
  { status_on "$1" || true; } | grep -ozP '(?s)\x60.+?\x60' | { grep -z -m 1 -e "$2" && cat >/dev/null; } | tr -d '`\0'
}

# follow MACHINE COMMAND: runs it in a terminal, and confirms its plan.
follow() { echo y | on "$1" env PATH="${advice_path:-$PATH}" script -qec "$2" /dev/null; }

# find_join SERVER: prints the advised join of a replacement, with the token from the advised command.
find_join() {
  local join token
  join=$(find_advice "$1" --replace) && token=$(find_advice "$1" 'server`') &&
    token=$(on "$1" env PATH="${advice_path:-$PATH}" sh -c "$token") && echo "${join/TOKEN/$token}"
}

is_without_fault() { status_on "$1" -o json | jq -e 'all(.nodes[]; .ready)'; }
