#!/usr/bin/env bash
# Runs Kubernetes' conformance tests on Engram with real nodes, then those that did not pass on the real control plane. Fails if
# a test passes only there, or has no result. docs/testing/conformance.md describes the flags.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
home=${ENGRAM_CACHE:-$HOME/.cache/engram}/conformance
set=conformance focus=. skip='^$' mode=anew workers=10 servers=0 upgraded='' nodes=1 limit=7m results=$home/results sides='ours real'

refuse() { echo "conformance: $1" >&2 && exit 2; }

while [ $# -gt 0 ]; do
  case $1 in
    --resume | --retry | --report) mode=${1#--} ;;
    --upgraded) upgraded=true ;;
    --set | --focus | --skip | --workers | --servers | --nodes | --limit | --results | --sides)
      [ $# -ge 2 ] || refuse "$1 needs a value"
      printf -v "${1#--}" %s "$2" && shift
      ;;
    *) refuse "unknown flag $1; see docs/testing/conformance.md" ;;
  esac
  shift
done
[[ $workers,$nodes =~ ^[1-9][0-9]*,[1-9]$ ]] || refuse "--workers takes a number from 1, --nodes one from 1 to 9"
[[ $servers =~ ^[0-5]$ ]] || refuse "--servers takes a number from 0 to 5"
[[ -z $upgraded || $servers != 0 ]] || refuse "--upgraded needs --servers"
[[ $limit =~ ^[1-9][0-9]*[smh]$ ]] || refuse "--limit takes a duration such as 90s or 7m"
[[ $sides =~ ^(ours|real|ours\ real)$ ]] || refuse "--sides takes ours or real"
[[ $set =~ ^(conformance|extended|workloads)$ ]] || refuse "--set takes conformance, extended or workloads"

list_conformance() { cat "$home/names"; }

# Lists the tests of the control plane beyond conformance, without those that need a cloud provider.
list_extended() {
  local groups='/^sig-(api-machinery|apps|auth|scheduling|instrumentation)$/'
  # StorageVersionAPI is off by default too, but its test lacks that label.
  local left_out='/^(Conformance|Slow|Serial|Disruptive|Feature:(OffByDefault|StorageVersionAPI))$/'
  "$home/bin/e2e.test" -names -labels "$groups && !$left_out" | grep -vF '[Provider:' | sort
}

# Lists the tests of kubectl, scheduling, volumes, networks and devices. docs/testing/conformance.md explains the exclusions.
list_workloads() {
  local groups='/^sig-(cli|scheduling|storage|network)$/ || DRA'
  local features='OffByDefault|IPv6DualStack|KubeProxyNFAcct|LoadBalancer|LocalhostNodePorts|NetworkPolicy|Networking-.*'
  features+='|PerformanceDNS|SCTPConnectivity|StorageProvider'
  local volumes='Driver: (csi|iscsi|nfs)|PersistentVolumes NFS|DynamicProvisioner External|Volume metrics (Ephemeral|PVC) '
  volumes+='|LocalVolumeType: (block|dir-|gce-|tmpfs)|loopback local block|In-tree Volumes.*Slow'
  "$home/bin/e2e.test" -names -labels "($groups) && !/^(Conformance|Disruptive|Feature:($features))$/" |
    grep -vE "\[Provider:|with v1beta. API|DNS configMap nameserver|$volumes" | sort
}

# For each chosen test, its last results: our state, the real one's state, our log, the name. A missing result is `none`.
outcomes() {
  awk -F'\t' -v OFS='\t' '
    side { state[side, $4] = $1; file[side, $4] = $3; next }
    function of(side) { return (side, $0) in state ? state[side, $0] : "none" }
    { print of("ours"), of("real"), file["ours", $0], $0 }
  ' side=ours "$results/ours/results.tsv" side=real "$results/real/results.tsv" side= "$work/chosen"
}

# The tests that a side has to run now.
due() {
  outcomes | awk -F'\t' -v side="$1" -v mode="$mode" '
    { state = side == "ours" ? $1 : $2 }
    side == "real" && ($1 == "passed" || $1 == "none") { next }
    state == "none" || (mode == "retry" && state != "passed") { print $4 }'
}

make_packages() {
  "$here/../../../build/fetch.sh" node-package debian-system last-packages
  install -D -m 644 -t "$work/old" "$home"/../last-packages/*.deb
  ENGRAM_BIN=${ENGRAM_BIN:-$here/../../../bin/engram} ENGRAM_DIST=$work/new "$here/../../../build/package.sh" deb node
}

run_side() {
  local count
  count=$(due "$1" | tee "$work/$1" | wc -l)
  [ "$count" -gt 0 ] || return 0
  [[ -z $upgraded || $1 = real ]] || make_packages
  echo "conformance: $count tests on $1; results in $results/$1"
  "$here/side.sh" "$1" "$work/$1" "$results/$1" $((count < workers ? count : workers)) "$nodes" "$limit" "$servers" "${upgraded:+$work}"
}

report() {
  outcomes | awk -F'\t' -v results="$results" '
    $1 == "passed" { passed++; next }
    $1 == "none" { missing++; next }
    $2 == "passed" || $2 == "none" { failed++; print "FAILED (real: " $2 "): " $4 "\n  " results "/ours/" $3; next }
    $1 == "skipped" && $2 == "skipped" { skipped++; print "skips itself on both: " $4; next }
    { neither++; print "passes on neither: " $4 }
    END {
      if (missing) print "FAILED: " missing " tests have no result; see " results "/ours/ginkgo.log, or go on with --resume"
      printf "conformance: of %d tests, %d pass on neither control plane, and %d more skip themselves\n", NR, neither, skipped
      printf "suite conformance: %d passed, %d failed\n", passed, failed + missing
      # A node that runs nothing fails on both sides.
      if (neither > 5 + NR / 50) { print "FAILED: so many pass on neither that the node or the images are at fault"; exit 1 }
      exit failed + missing > 0
    }'
}

if [ "$mode" != report ]; then
  if ! unshare --net --mount true 2>/dev/null; then
    printf 'NOT RUN: conformance: containers need root and namespaces\n'
    exit
  fi
  "$here/../../../build/fetch.sh" conformance
  if [ "$set" = workloads ]; then
    # The containerd of Debian 12 cannot give devices to containers.
    "$here/../../../build/fetch.sh" containerd-2
    PATH=$home/../containerd-2:$PATH
  fi
fi
work=$(mktemp -d) results=$(realpath -m "$results")
trap 'rm -rf "$work"' EXIT
"list_$set" | grep -E -e "$focus" | grep -Ev -e "$skip" >"$work/chosen" || refuse "no test is chosen from the set $set"
mkdir -p "$results"/{ours,real} && touch "$results"/{ours,real}/results.tsv
for side in $sides; do
  [ "$mode" != anew ] || sed 's/^/none\t0\t-\t/' "$work/chosen" >>"$results/$side/results.tsv"
done
for side in $sides; do
  [ "$mode" = report ] || run_side "$side"
done
report
