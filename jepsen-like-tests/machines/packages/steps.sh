# shellcheck shell=bash
# What the tests of the packages share. They pack $ENGRAM_BIN (bin/engram), or take the packages in $ENGRAM_DIST.
# Each installs into a root of its own, in a sandbox.
. "$(dirname "${BASH_SOURCE[0]}")/../cluster/checks.sh"
. "$root/build/package/image.sh"
here=$root/jepsen-like-tests/machines/packages
# Packing reads licences from Cargo's sources, and a suite changes HOME.
export CARGO_HOME=${CARGO_HOME:-$HOME/.cargo} RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}
[ -z "${ENGRAM_DIST:-}" ] || ENGRAM_DIST=$(realpath "$ENGRAM_DIST")

# prepare SUITE DEBIAN-PACKAGES...
prepare() {
  local package missing=()
  suite=$1
  ! in_sandbox || return 0
  [ "$(id -u)" = 0 ] && unshare --net --mount true || not_run "a root of its own needs root and namespaces"
  command -v apt-get >/dev/null || not_run "the packages are made on Debian or Ubuntu"
  for package in dpkg-dev iproute2 procps curl "${@:2}"; do
    [ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>&1)" = installed ] || missing+=("$package")
  done
  [ ${#missing[@]} != 0 ] || return 0
  apt-get update -qq
  apt-get -o DPkg::Lock::Timeout=600 install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
}

# enter_sandbox FORMATS...: from here on, the script runs in a sandbox and has these packages in $dist.
enter_sandbox() {
  if ! in_sandbox; then
    # Packing reads the manifests of more crates than a build downloads, and the sandbox has no network.
    [ -n "${ENGRAM_DIST:-}" ] || (cd "$root" && cargo fetch --quiet --locked --target "$(rustc --print host-tuple)")
    exec "$cluster/sandbox.sh" "$(realpath "$0")"
  fi
  begin_suite "$suite"
  dist=${ENGRAM_DIST:-$SANDBOX/dist}
  [ -n "${ENGRAM_DIST:-}" ] || ENGRAM_DIST=$dist "$root/build/package.sh" "$@"
}

is() { [ "$("${@:2}" | tee "$SANDBOX/answer.log")" = "$1" ]; }
is_silent() { "$@" >"$SANDBOX/answer.log" 2>&1 && [ ! -s "$SANDBOX/answer.log" ]; }
# status CURL-FLAGS... ADDRESS: the HTTP status of a read through the JSON gateway.
status() { curl -s -o /dev/null -w '%{http_code}' -d '{"key": "YQ=="}' "${@:1:$#-1}" "http://${!#}/v3/kv/range"; }

# has_licences FOLDER: of Engram, of crates with and without a licence file, of bundled code and of Rust's library.
has_licences() {
  local text
  [ -s "$1/LICENSE" ] && grep -q 'The Kubernetes Authors' "$1/NOTICE" || return 1
  for text in '^tokio [0-9]' '^--- openraft .*Apache-2.0' 'The LevelDB Authors' 'LZ4 Library' 'jemalloc/COPYING' \
    '^AWS-LC is a fork' 'tz code and data' '^The standard library of Rust'; do
    grep -q -e "$text" "$1/THIRD-PARTY-LICENSES" || { echo "missing: $text" && return 1; }
  done
}

# furnish ROOT PROGRAM: adds what the program needs to run there.
furnish() {
  copy_libraries "$1/$2" "$1"
  install -D -m 644 /etc/hosts "$1/etc/hosts"
  mount --mkdir -t proc -o ro proc "$1/proc"
}

unpack_deb() {
  dpkg-deb --extract "$dist"/engram_*.deb deb
  furnish deb usr/bin/engram
  systemd-sysusers --root="$PWD/deb" 2>users.log
}

start_control_plane() {
  for unit in engram-{control-plane-store,apiserver,controllers}; do
    holds_now "$unit reports readiness" "$here/start_unit.py" deb "$unit"
  done
  export KUBECONFIG=$PWD/deb/var/lib/engram/kubernetes/admin.kubeconfig
}

# Of a control plane that runs as its units say, without nodes.
check_control_plane() {
  holds_now "the API server is ready when it says so" is ok kubectl get --raw /readyz
  kubectl create deployment web --image=localhost/busybox:1 --replicas=2 -- sleep 3600 >/dev/null
  holds "controllers create pods, and the scheduler finds no node" \
    is 'Unschedulable Unschedulable' kubectl get pods -o 'jsonpath={..conditions[0].reason}'
  holds_now "anonymous users are refused" prints Forbidden curl -sk https://192.0.2.1:6443/api/v1/secrets
  holds_now "a pod's account has no rights" prints Forbidden kubectl --as=system:serviceaccount:default:default get secrets
  holds_now "a node cannot register another" prints 'not allowed to modify' \
    kubectl --as=system:node:a --as-group=system:nodes create --validate=false -f - \
    <<<'{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "b"}}'
  holds "pods get the CA" prints 'BEGIN CERTIFICATE' kubectl get configmap kube-root-ca.crt -o yaml
  holds "extension servers can verify the API server" prints front-proxy-client \
    kubectl -n kube-system get configmap extension-apiserver-authentication -o yaml
  holds_now "only the API server and the controllers' health checks, on loopback, have a port" \
    is_silent ss -Hltn 'not sport = 6443 and not src 127.0.0.1:10257'
}
