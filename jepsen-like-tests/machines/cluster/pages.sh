#!/usr/bin/env bash
# Runs the pages that start containers, after getting their programs. Arguments: words in the paths of pages.
. "$(dirname "$0")/checks.sh"
suite="pages with containers"
[ "$(id -u)" = 0 ] || not_run "containers need root"
unshare --net --mount true || not_run "this machine allows no namespaces"
command -v micromamba >/dev/null || not_run "Traefik, Helm and kustomize need micromamba"
cd "$root"
build/fetch.sh node addons kubeadm node-package haproxy
[ -n "${ENGRAM_DIST:-}" ] || { rm -rf bin/dist && ENGRAM_DIST=bin/dist build/package.sh image deb node; }
ENGRAM_DIST=$(realpath "${ENGRAM_DIST:-bin/dist}")
export ENGRAM_DIST
exec cargo xtask readme --sandbox "$@"
