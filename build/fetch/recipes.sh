# shellcheck shell=bash
# The recipes of build/fetch/table. Each runs with `set -e`, in jepsen-like-tests, and names its results with `provides`.
# A row's stamp covers its recipe and the functions of this file that the recipe calls, so keep versions and flags inside them.
: "${root:?}" "${cache:?}"

# The system packages of a row. Only rows of the tier `long` may have any.
system_packages() {
  case $1 in
    # The last four are for the suites.
    node) echo containerd runc containernetworking-plugins iptables conntrack iproute2 catatonit busybox-static procps curl jq ;;
    bench) type strace &>/dev/null || echo strace ;;
    haproxy | last-packages) echo dpkg-dev ;;
    debian-system) echo mmdebstrap ;;
    qemu) [ "$(uname -m)" != x86_64 ] || echo qemu-system-x86 e2fsprogs ;;
    addons) echo jq openssl iptables ipset libpq5 libxml2 libreadline8 libestr0 libfastjson4 ;;
    conformance) echo bind9-dnsutils netcat-openbsd wget openssl jq ;;
  esac
}

empty_folder() { rm -rf "$1" && mkdir -p "$1"; }

# go_build PROGRAM MODULE ARGUMENTS...: all Go builds use -trimpath and no cgo, so that they share Go's build cache.
# The linker leaves out debug information, which takes long to write.
go_build() {
  log "building ${1##*/}"
  mkdir -p "${1%/*}"
  go -C "$2" build -trimpath -ldflags=-w -o "$1.new" "${@:3}"
  mv "$1.new" "$1"
  provides "$1"
}

# build_kubernetes MODULE PROGRAM...
build_kubernetes() {
  local version program
  version=$(go -C "$1" list -m -f '{{.Version}}' k8s.io/kubernetes)
  for program in "${@:2}"; do
    go_build "$cache/peers/bin/$program" "$1" -ldflags "-w -X k8s.io/component-base/version.gitVersion=$version" \
      "k8s.io/kubernetes/cmd/$program"
  done
}

# make_link TARGET LINK
make_link() {
  mkdir -p "${2%/*}"
  ln -sfn "$1" "$2"
  provides "$2"
}

# link_modules FOLDER MODULE DEPENDENCY...: downloads the versions that MODULE pins, and links them into FOLDER.
link_modules() {
  local dependency
  go -C "$2" mod download "${@:3}"
  for dependency in "${@:3}"; do make_link "$(go -C "$2" list -m -f '{{.Dir}}' "$dependency")" "$1/${dependency##*/}"; done
}

# unpack_deb FOLDER PACKAGE: installs nothing and starts no service.
unpack_deb() (
  empty_folder "$1"
  cd "$1" || exit
  if ! apt-get download -q "$2"; then
    # The package lists may be old or missing.
    [ "$(id -u)" = 0 ] || unavailable "apt-get cannot download $2; run apt-get update as root"
    apt-get update -q
    apt-get download -q "$2"
  fi
  dpkg-deb -x ./*.deb .
  rm ./*.deb
)

# from_conda FOLDER PACKAGE...
from_conda() { rm -rf "$1" && micromamba create -q -y -p "$1" -c conda-forge "${@:2}"; }

# from_npm FOLDER SOURCE: copies the scripts of SOURCE, and installs the packages of its lock file next to them.
from_npm() {
  empty_folder "$1"
  cp "$2"/*.mjs "$2"/package*.json "$1"
  npm ci --prefix "$1" --no-audit --no-fund --ignore-scripts
  provides "$1/node_modules"
}

# from_pip FOLDER REQUIREMENTS
from_pip() {
  python3 -m venv --clear "$1"
  "$1/bin/python" -m pip install --disable-pip-version-check --no-compile --no-deps -r "$2"
  provides "$1/bin/python"
}

get_etcd() {
  go_build "$cache/peers/bin/etcd" rig/peers/etcd .
  for program in etcdctl etcdutl; do go_build "$cache/peers/bin/$program" rig/peers/etcd "go.etcd.io/etcd/$program/v3"; done
}

get_bench() { go_build "$cache/peers/bin/benchmark" rig/peers/etcd go.etcd.io/etcd/v3/tools/benchmark; }

get_earlier_etcds() {
  for program in etcd-3.5 etcd-3.6; do go_build "$cache/peers/bin/$program" "rig/peers/$program" go.etcd.io/etcd/server/v3; done
}

get_kubectl() { build_kubernetes rig/peers/kubernetes kubectl; }

get_kubernetes() { build_kubernetes rig/peers/kubernetes kube-apiserver kube-controller-manager kube-scheduler kubelet; }

get_node() {
  build_kubernetes rig/peers/node kube-proxy
  go_build "$cache/peers/bin/coredns" rig/peers/node .
}

get_node_package() {
  local home=$cache/node-package commands=k8s.io/kubernetes/cmd flags
  flags="-s -X k8s.io/component-base/version.gitVersion=$(go -C rig/peers/kubernetes list -m -f '{{.Version}}' k8s.io/kubernetes)"
  mkdir -p "$home"
  "$root/build/package/go-licences.sh" rig/peers/kubernetes $commands/kubelet rig/peers/node $commands/kube-proxy rig/peers/node . \
    rig/peers/kubernetes $commands/kubectl >"$home/THIRD-PARTY-LICENSES"
  provides "$home/THIRD-PARTY-LICENSES"
  go_build "$home/bin/kubelet" rig/peers/kubernetes -ldflags "$flags" $commands/kubelet
  go_build "$home/bin/kubectl" rig/peers/kubernetes -ldflags "$flags" $commands/kubectl
  go_build "$home/bin/kube-proxy" rig/peers/node -ldflags "$flags" $commands/kube-proxy
  go_build "$home/bin/coredns" rig/peers/node -ldflags -s -buildvcs=false .
}

get_containerd_2() {
  # containerd's own packages compile faster without optimisation.
  go -C rig/peers/containerd build -trimpath -ldflags=-s -gcflags='github.com/containerd/containerd/v2/...=-N -l -dwarf=false' \
    -o "$cache/containerd-2/" tool
  provides "$cache"/containerd-2/{containerd,containerd-shim-runc-v2,ctr}
}

get_debian_system() {
  local home=$cache/debian-system
  local packages=systemd,dbus,procps,kmod,containerd,runc,containernetworking-plugins,iptables,nftables,conntrack,iproute2,catatonit
  unshare --mount true || unavailable "root and namespaces are needed to install a Debian system"
  empty_folder "$home"
  unshare --mount --pid --fork --mount-proc mmdebstrap --variant=apt --include=$packages \
    "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" "$home/root.tar"
  provides "$home/root.tar"
}

get_haproxy() {
  local home=$cache/haproxy
  empty_folder "$home"
  tar -xOf "$cache/debian-system/root.tar" ./var/lib/dpkg/status >"$home/status"
  apt-get install -qy --download-only --no-install-recommends -o Dir::State::status="$home/status" -o Dir::Cache="$home" haproxy
  (cd "$home" && dpkg-scanpackages archives >Packages)
  provides "$home/Packages"
}

get_qemu() {
  local kernel
  kernel=$(apt-cache depends linux-image-cloud-amd64 | grep -o 'linux-image-[0-9].*') || unavailable "Debian on x86-64 is needed"
  unpack_deb "$cache/kernel" "$kernel"
  provides "$cache"/kernel/boot/vmlinuz-*
}

get_kubeadm() {
  local home=$cache/kubeadm version major minor variables source image parts
  # shellcheck source=/dev/null
  . "$PWD/machines/cluster/image.sh"
  PATH=$home:$cache/peers/bin:$PATH:/usr/sbin
  read -r version source < <(go -C rig/peers/kubeadm list -m -f '{{.Version}} {{.Dir}}' k8s.io/kubernetes)
  # Without a major version, kubeadm does not know which releases it supports.
  IFS=. read -r major minor _ <<<"${version#v}"
  variables=$(printf ' -X k8s.io/component-base/version.git%s' "Version=$version" "Major=$major" "Minor=$minor")
  go_build "$cache/peers/bin/kubeadm" rig/peers/kubeadm -ldflags "-s$variables" k8s.io/kubernetes/cmd/kubeadm
  go_build "$home/coredns" rig/peers/kubeadm -ldflags -s .
  cc -o "$home/pause" "$source/build/pause/linux/pause.c"
  for image in $(kubeadm config images list --kubernetes-version "$version"); do
    case $image in
      */kube-proxy:*) parts=(deb:{iptables,netbase} program:{kube-proxy,iptables,iptables-save,iptables-restore}) ;;
      */coredns:*) parts=(program:coredns -- coredns) ;;
      */pause:*) parts=(program:pause -- pause) ;;
      *) continue ;;
    esac
    make_image "$home/$(basename "${image%:*}").tar" "$image" "${parts[@]}"
  done
  provides "$home"/{kube-proxy,coredns,pause}.tar
}

get_oidc_provider() { from_npm "$cache/oidc-provider" rig/peers/oidc-provider; }

get_porcupine() { go_build "$cache/peers/bin/porcupine" rig/peers/porcupine .; }

get_clients_go() {
  go_build "$cache/clients/go/clientv3" store/clients/go .
  go_build "$cache/clients/go/bench" store/clients/go ./bench
}

get_scale() { go_build "$cache/clients/go/scale" kubernetes/scale .; }

# from_maven HOME FOLDER SOURCE...: compiles the sources against the jars of FOLDER/pom.xml.
from_maven() {
  empty_folder "$1"
  # The optimising compiler of the JVM does not pay off in so short a run.
  MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}" \
    mvn -q -B -f "$2" -Dmaven.repo.local="$cache/clients/maven" dependency:copy-dependencies -DoutputDirectory="$1/jars"
  (cd "$1/jars" && sha256sum --check --strict --quiet) <"$2/jars.sha256"
  javac --release 25 -nowarn -d "$1/classes" -cp "$1/jars/*" "${@:3}"
  provides "$1/classes"
}

get_clients_java() { from_maven "$cache/clients/java" store/clients/java store/clients/java/src/clients/*.java; }

get_fabric8() { from_maven "$cache/fabric8" kubernetes/ecosystem/fabric8 kubernetes/ecosystem/fabric8/ListNamespaces.java; }

get_kubernetes_python() { from_pip "$cache/kubernetes-python" kubernetes/ecosystem/python.txt; }

get_clients_node() { from_npm "$cache/clients/node" store/clients/node; }

get_clients_python() {
  from_pip "$cache/clients/python" store/clients/python/requirements.txt
  cp store/clients/python/*.py "$cache/clients/python"
}

get_clients_rust() {
  local home=$cache/clients/rust
  unset "${!CARGO_PKG_@}" CARGO_MANIFEST_DIR CARGO_MANIFEST_PATH
  export CARGO_TARGET_DIR=$home/target CARGO_INCREMENTAL=0
  cd store/clients/rust || exit
  # The crate needs protoc to build. It gets an implementation in Rust, so that Cargo.lock pins everything.
  cargo build --locked --no-default-features --features protoc --bin protoc
  PROTOC=$home/target/debug/protoc cargo build --locked --bin etcd-client
  mv "$home/target/debug/etcd-client" "$home"
  rm -rf "$home/target"
  provides "$home/etcd-client"
}

get_old_etcd() {
  local program=$cache/old-etcd/usr/bin/etcd
  [ -x "$program" ] || unpack_deb "$cache/old-etcd" etcd-server
  # Later releases have fixed the faults that the harness looks for.
  if ! [[ $("$program" --version) =~ Version:\ 3\.4\.(1?[0-9]|2[0-4])[^0-9] ]]; then
    rm "$program"
    unavailable "this system's etcd-server is not 3.4.24 or an earlier 3.4; put etcd 3.4.23 at $program"
  fi
  provides "$program"
}

get_old_etcdctl() {
  local program=$cache/old-etcdctl/usr/bin/etcdctl
  [ -x "$program" ] || unpack_deb "$cache/old-etcdctl" etcd-client
  if ! [[ $("$program" version) =~ version:\ 3\.4\. ]]; then
    rm "$program"
    unavailable "this system's etcd-client is not 3.4; put etcdctl 3.4 at $program"
  fi
  provides "$program"
}

describe_rocksdb() { grep -A1 -x 'name = "librocksdb-sys"' "$1/Cargo.lock" && grep '^rocksdb = ' "$1/Cargo.toml"; }

get_last_release() { build_release 7381c8aa "$cache/last-release"; }

# The release's own scripts make its packages, with a cache of their own.
get_last_packages() {
  local home=$cache/last-packages
  empty_folder "$home/source"
  git -C "${ENGRAM_CLONE:-$root}" archive 7381c8aa | tar -x -C "$home/source"
  # dpkg-shlibdeps rejects the libraries of a compiler that was installed by hand, so the distribution's come first.
  LD_LIBRARY_PATH=/lib/$(uname -m)-linux-gnu ENGRAM_CACHE=$home/source/cache ENGRAM_BIN=$cache/last-release/engram ENGRAM_DIST=$home \
    "$home/source/build/package.sh" deb node
  rm -rf "$home/source"
  provides "$home"/*.deb
}

get_release_0_2() { build_release a2f4e30e "$cache/release-0-2"; }

# build_release COMMIT FOLDER
build_release() {
  local commit=$1 home=$2 clone=${ENGRAM_CLONE:-$root}
  git -C "$clone" cat-file -e "$commit^{commit}" 2>/dev/null || unavailable "this checkout lacks commit $commit"
  empty_folder "$home/source"
  git -C "$clone" archive "$commit" | tar -x -C "$home/source"
  unset "${!CARGO_PKG_@}" CARGO_MANIFEST_DIR CARGO_MANIFEST_PATH
  # The release shares this tree's RocksDB archive, unless it was built with another version or other features.
  local select=("$root/build/ready.sh")
  [ "$(describe_rocksdb "$root")" = "$(describe_rocksdb "$home/source")" ] || select=(env -u ROCKSDB_LIB_DIR)
  CARGO_TARGET_DIR=target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false \
    "${select[@]}" "$home/source/build/ready.sh" cargo build --locked --package engram --bin engram
  mv "$home/source/target/debug/engram" "$home"
  rm -rf "$home/source"
  provides "$home/engram"
}

# Unpacks the packages, and those of their dependencies that this machine lacks, for an overlay on /usr and /etc.
get_firewalls() {
  local home=$cache/firewalls package missing
  empty_folder "$home"
  mkdir -p "$home"/overlay/usr/{bin,sbin,lib}
  ln -s usr/{bin,sbin,lib} "$home/overlay"
  unpack_deb "$home/package" ufw
  missing=$(apt-get install --simulate --reinstall --no-install-recommends nftables ufw firewalld dbus ethtool | awk '/^Inst/ {print $2}')
  for package in $missing; do
    unpack_deb "$home/package" "$package"
    tar -C "$home/package" -c . | tar -C "$home/overlay" -x --keep-directory-symlink
  done
  provides "$home/overlay/usr/sbin/firewalld"
}

get_prometheus() {
  unpack_deb "$cache/prometheus" prometheus
  provides "$cache/prometheus/usr/bin/prometheus"
}

# The tests read Go's module cache. The links only show whether the modules are still there.
get_cel_tests() { link_modules "$cache/cel-tests" rig/peers/kubernetes cel.dev/expr k8s.io/{api,apiextensions-apiserver,kubernetes}; }

# cargo_tool NAME VERSION
cargo_tool() {
  local home=$cache/tools/$1
  if ! from_conda "$home" "$1=$2"; then
    log "compiling $1, which takes several minutes"
    env -u CARGO_TARGET_DIR cargo install --locked --debug --config profile.dev.debug=false --force --root "$home" "$1@$2"
  fi
  make_link "$home/bin/$1" "$cache/tools/bin/$1"
}

get_cargo_deny() { cargo_tool cargo-deny 0.19.0; }

get_nextest() { cargo_tool cargo-nextest 0.9.132; }

# fetch_toolchain ARCH GCC_VERSION
fetch_toolchain() {
  local home=$cache/toolchain/$1 platform=linux-${1/x86_64/64} gcc
  gcc=$home/bin/$1-conda-linux-gnu-gcc
  from_conda "$home" "gxx_impl_$platform=$2" "sysroot_$platform=2.28"
  make_link "$1-conda-linux-gnu/sysroot" "$home/sysroot"
  # conda-forge's compiler would make every program look for its libraries in this cache.
  sed -i 's/%{!static:-rpath [^}]*}//' "$("$gcc" -print-file-name=specs)"
  # Rust asks for the shared unwinder, and the linker finds the static one first.
  mkdir "$home/static"
  echo 'GROUP(-lgcc_eh -lgcc)' >"$home/static/libgcc_s.so"
  printf '#!/bin/sh\nexec "%s" -L"%s" "$@"\n' "$gcc" "$home/static" >"$home/bin/link-with-gcc"
  chmod +x "$home/bin/link-with-gcc"
  provides "$home/bin/link-with-gcc"
}

get_toolchain_x86_64() { fetch_toolchain x86_64 16; }

get_toolchain_aarch64() { fetch_toolchain aarch64 15; }

get_qemu_user() {
  unpack_deb "$cache/qemu-user" qemu-user-static
  find "$cache/qemu-user/usr/bin" -type f ! -name qemu-aarch64-static -delete
  provides "$cache/qemu-user/usr/bin/qemu-aarch64-static"
}

get_seaweedfs() {
  local home=$cache/tools/seaweedfs
  from_conda "$home" seaweedfs=4.18
  install rig/peers/seaweedfs/start-s3.sh "$home/bin/start-s3"
  make_link "$home/bin/start-s3" "$cache/peers/bin/start-s3"
}

get_rclone() {
  from_conda "$cache/tools/rclone" rclone=1.73.3
  make_link "$cache/tools/rclone/bin/rclone" "$cache/peers/bin/rclone"
}

get_linters() { :; }

# Debian 12 has the same version. Without micromamba, another system gets the version of its own package.
get_shellcheck() {
  local home=$cache/tools/shellcheck
  if command -v micromamba; then
    from_conda "$home/usr" shellcheck=0.9.0
  else
    require apt
    unpack_deb "$home" shellcheck
  fi
  make_link "$home/usr/bin/shellcheck" "$cache/tools/bin/shellcheck"
}

get_ruff_mypy() { from_pip "$cache/tools/python" ../build/lint/python.txt; }

get_eslint() { from_npm "$cache/tools/eslint" ../build/lint/eslint; }

# Kubelets may be three releases older than the control plane.
get_oldest_kubernetes() {
  local home=$cache/oldest-kubernetes program
  from_conda "$home" kubernetes-server=1.34.3
  for program in etcd etcdctl etcdutl kubectl; do make_link "$cache/peers/bin/$program" "$home/bin/$program"; done
}

get_ecosystem() {
  local home=$cache/ecosystem
  link_modules "$home" kubernetes/ecosystem github.com/cert-manager/cert-manager sigs.k8s.io/gateway-api
  if command -v micromamba && from_conda "$home/conda" kubernetes-helm=4.2.0; then
    make_link "$home/conda/bin/helm" "$home/bin/helm"
  else
    GOBIN=$home/bin go install -trimpath helm.sh/helm/v4/cmd/helm@v4.3.2
  fi
  go -C kubernetes/ecosystem build -trimpath -o "$home/bin/" ./runtime-operator ./openapi-check
  go -C kubernetes/ecosystem test -c -trimpath -vet=off -o "$home/bin/cert-manager-webhook" ./cert-manager-webhook
  cd "$root" || exit
  # shellcheck source=build/env.sh
  . build/env.sh
  # With the features of the whole workspace, cargo reuses the crates that it compiled for the tests.
  build/linted.sh cargo build --locked --workspace --example kube_operator
  cp "$ENGRAM_TARGET_DIR/debug/examples/kube_operator" "$home/bin/kube-operator"
  provides "$home"/bin/{helm,runtime-operator,openapi-check,cert-manager-webhook,kube-operator}
}

# addon_image NAME PART...: writes the image localhost/NAME:1 to NAME.tar.
addon_image() {
  make_image "$cache/addons/$1.tar" "localhost/$1:1" "${@:2}"
  provides "$cache/addons/$1.tar"
}

get_addons() {
  # Large packages that no other build shares compile faster without optimisation.
  local home=$cache/addons flags=(-trimpath -ldflags=-s) unoptimised='-N -l -dwarf=false' metrics=sigs.k8s.io/metrics-server@v0.8.1
  PATH=$home/bin:$PATH:/usr/sbin
  # shellcheck source=/dev/null
  . "$PWD/machines/cluster/image.sh"
  make_link "$(debian_files hey)/usr/bin/hey" "$home/bin/hey"
  make_link "$(busybox_image)" "$home/busybox.tar"
  # The path is relative, so that every clone checks for its own link.
  make_link "$home" ../bin/addons
  from_conda "$home/conda" traefik=3.7.1 kubernetes-helm=4.2.0 kustomize=5.8.1
  ln -sf "$home"/conda/bin/{traefik,helm,kustomize} "$home/bin/"
  go -C "$root" build -trimpath -o "$home/bin/" docs/cluster/files/injector.go
  go -C rig/peers/kube-router build "${flags[@]}" -gcflags=github.com/{aws,osrg}/...="$unoptimised" -o "$home/bin/" tool
  # metrics-server keeps its own libraries: those of Kubernetes 1.37 have other names for its OpenAPI models.
  GOBIN=$home/bin go install "${flags[@]}" "-gcflags=all=$unoptimised" "${metrics/@//cmd/metrics-server@}"
  make_link "$(go env GOMODCACHE)/$metrics/charts/metrics-server" "$home/metrics-server-chart"
  for program in traefik injector metrics-server; do addon_image "$program" "program:$program" -- "$program"; done
  addon_image kube-router deb:{iptables,netbase} program:{kube-router,ipset,iptables,iptables-save,iptables-restore} -- kube-router
  addon_image postgres busybox deb:{postgresql-15,postgresql-client-15,tzdata} 'config:{"Env": ["PATH=/usr/lib/postgresql/15/bin:/bin"]}'
  addon_image prometheus deb:prometheus{,-alertmanager}
  addon_image node-exporter deb:prometheus-node-exporter -- prometheus-node-exporter
  addon_image rsyslog busybox deb:rsyslog -- rsyslogd -n -iNONE
}

get_coverage() {
  local home=$cache/coverage version program
  version=$(go -C rig/peers/kubernetes list -m -f '{{.Version}}' k8s.io/kubernetes)
  go_build "$home/bin/kube-apiserver" rig/peers/kubernetes -cover -coverpkg "$(paste -sd, kubernetes/coverage/packages.txt)" \
    -ldflags "-s -X k8s.io/component-base/version.gitVersion=$version" k8s.io/kubernetes/cmd/kube-apiserver
  for program in etcd etcdctl kubectl kube-controller-manager kube-scheduler; do
    make_link "$cache/peers/bin/$program" "$home/bin/$program"
  done
}

get_coverage_controllers() {
  local home=$cache/coverage-controllers module=k8s.io/kubernetes version program
  local -A packages=(
    [kube-controller-manager]="$module/pkg/controller/...,k8s.io/endpointslice/..."
    [kube-scheduler]="$module/pkg/scheduler/...,k8s.io/dynamic-resource-allocation/structured/..."
  )
  version=$(go -C rig/peers/kubernetes list -m -f '{{.Version}}' "$module")
  for program in "${!packages[@]}"; do
    go_build "$home/bin/$program" rig/peers/kubernetes -cover -coverpkg "$module/cmd/$program,${packages[$program]}" \
      -ldflags "-s -X k8s.io/component-base/version.gitVersion=$version" "$module/cmd/$program"
  done
  for program in etcd etcdctl kubectl kube-apiserver; do make_link "$cache/peers/bin/$program" "$home/bin/$program"; done
}

get_conformance() {
  local home=$cache/conformance version major minor variables flags tests
  cd machines/conformance || exit
  # Some tests choose their pods by the version that they were built with.
  version=$(go list -m -f '{{.Version}}' k8s.io/kubernetes)
  IFS=. read -r major minor _ <<<"${version#v}"
  variables=$(printf ' -X k8s.io/component-base/version.git%s' "Version=$version" "Major=$major" "Minor=$minor")
  # The tests wait more than they compute, so they are compiled without optimisation.
  flags=(-trimpath -ldflags "-s -w$variables" -gcflags 'k8s.io/kubernetes/test/...=-N -l -dwarf=false')
  mkdir -p "$home/bin"
  go test -c -vet=off "${flags[@]}" -o "$home/bin/e2e.test" .
  go build "${flags[@]}" -o "$home/bin/" tool ./hostpathplugin k8s.io/kubernetes/test/images/{nonewprivs,regression-issue-74839,sample-device-plugin}
  tests=$(go list -m -f '{{.Dir}}' k8s.io/kubernetes)/test
  "$home/bin/e2e.test" -names | sort >"$home/names"
  if [ "$(wc -l <"$home/names")" != "$(grep -c '^- testname:' "$tests/conformance/testdata/conformance.yaml")" ]; then
    echo "$home/names does not have the published number of tests" && exit 1
  fi
  PATH=$home/bin:$cache/peers/bin:$PATH ./images.sh "$home/registry" "$tests/images"
  provides "$home"/{names,registry,bin/e2e.test}
}

get_helm() {
  from_conda "$cache/tools/helm" kubernetes-helm=4.2.0
  make_link "$cache/tools/helm/bin/helm" "$cache/peers/bin/helm"
}
