# shellcheck shell=bash
# The hidden steps of docs/how-to/production.md. Its hosts boot Debian with systemd, and share the page's working directory.
# shellcheck source=jepsen-like-tests/machines/packages/systemd.sh
. "${root:?}/jepsen-like-tests/machines/packages/systemd.sh"

# A block ends when its output is closed. With a plain redirection, the machines would inherit bash's copy of that output.
run_detached() (
  exec &>>"$SANDBOX/hosts.log"
  "$@"
)

add_hosts() {
  local host
  cp "${ENGRAM_DIST:?}"/*.deb "$(busybox_image)" .
  cp -r "$ENGRAM_CACHE/haproxy" repository
  for host in server{1,2,3} worker{1,2} balancer; do run_detached add_debian "$host"; done
  echo "deb [trusted=yes] file:$PWD/repository ./" | on balancer tee /etc/apt/sources.list
  on balancer apt-get update
}

switch_off() {
  mv "$SANDBOX/.$1.outer" "$SANDBOX/.machines/$1"
  kill_machine "$1"
}

switch_on() {
  run_detached boot_machine "$1"
  run_detached start_systemd "$1"
}
