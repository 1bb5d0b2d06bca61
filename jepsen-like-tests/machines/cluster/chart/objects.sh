#!/usr/bin/env bash
# The chart's values and objects, on simulated nodes. No container runs.
. "$(dirname "$0")/../checks.sh"
in_sandbox || exec "$cluster/sandbox.sh" "$(realpath "$0")"
begin_suite "chart, objects"

chart=$root/build/package/chart
rejects() { prints "$1" helm template engram "$chart" --set "$2" && fails helm template engram "$chart" --set "$2"; }
certificates() { kubectl get secret engram-{ca,server,peer,root} -o 'jsonpath={..data}'; }
count_nodes() { kubectl get pods -l app.kubernetes.io/component=member -o 'jsonpath={..nodeName}' | xargs -n1 | sort -u | wc -l; }

# mounts_its_folders OBJECT: whether each folder in /etc/engram that a workload names is a mount.
mounts_its_folders() {
  local named
  named=$(kubectl get "$1" -o 'jsonpath={.spec.template.spec}' | grep -o '/etc/engram/[a-z-]*' | sort -u) &&
    [ "$named" = "$(kubectl get "$1" -o 'jsonpath={..mountPath}' | xargs -n1 | grep ^/etc/engram/ | sort -u)" ]
}

engram dev --data-dir one >one.log 2>&1 &
holds_now "helm lint accepts the chart" helm lint --strict "$chart" --set podMonitor.enabled=true
holds_now "an even number of members is rejected" rejects /members members=4
holds_now "a misspelt value is rejected" rejects replicas replicas=5
holds_now "a flag that founds a cluster is rejected" rejects /extraArgs 'extraArgs={--force-new-cluster}'
holds_now "an unknown access is rejected" rejects /users/shop users.shop.a=all
holds_now "a backup without a key is rejected" rejects backup.publicKey backup.url=s3://bucket
holds_now "one own Secret of three is rejected" rejects tls.peerSecret tls.serverSecret=own

soon kubectl get serviceaccount default
kubectl label namespace default pod-security.kubernetes.io/enforce=restricted >/dev/null
for disk in a b c; do
  kubectl create -f - >/dev/null <<YAML
apiVersion: v1
kind: PersistentVolume
metadata: {name: $disk}
spec: {capacity: {storage: 10Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /mnt/$disk}}
YAML
done
holds_now "the chart installs" helm install engram "$chart"
holds "each member has a node of its own, at the level restricted" prints '^3$' count_nodes
holds "the Job has a pod too" prints engram-apply kubectl get pods
holds_now "the members mount the files that they name" mounts_its_folders statefulset/engram
holds_now "and so does the Job" mounts_its_folders "$(kubectl get jobs -o name)"
before=$(certificates)
holds_now "an upgrade adds a user" helm upgrade engram "$chart" --set users.shop./shop/=read
holds_now "the user has a certificate" kubectl get secret engram-user-shop
holds_now "the other certificates stay" test "$(certificates)" = "$before"
holds_now "a restore over running members is rejected" \
  prints 'needs a new release' helm upgrade engram "$chart" --set restore.url=s3://bucket,restore.keySecret=key
holds_now "an upgrade adds two members" helm upgrade engram "$chart" --set members=5
holds_now "the hook that removes them has a deadline" \
  prints 'activeDeadlineSeconds: 240' helm upgrade engram "$chart" --set members=3 --dry-run=server

# This namespace has no volume, so its restore never finishes.
second() { helm upgrade second "$chart" --install --namespace second --create-namespace --reset-then-reuse-values "$@"; }
holds_now "a new release begins a restore" second --set restore.url=s3://bucket,restore.keySecret=key
holds_now "the restore is repeated with a timeline" second --set restore.timeline=20270103T131930Z-e492f21b
holds_now "its Job has that timeline" prints 'timeline=20270103T131930Z-e492f21b' kubectl get job -n second second-engram-restore-2 -o yaml
holds_now "no member starts before the restore has succeeded" prints 'restore-2 has not restored' second --set restore.url=
kubectl create job -n second second-engram-restore-10 --image=none -- true >/dev/null
holds "the members start once the latest restore has succeeded" second --set restore.url=
