#!/usr/bin/env bash
# The image in containerd: with the command line of kubeadm's etcd manifest, and as the members of build/package/compose.yaml.
. "$(dirname "$0")/steps.sh"
prepare "packages, image" containerd runc jq openssl python3-yaml
enter_sandbox image

# launch NAME CTR-FLAGS... IMAGE NAME COMMAND...
launch() { ctr run --rm "${@:2}" </dev/null >"$1.log" 2>&1 & }
inside() { ctr tasks exec --exec-id "$SRANDOM" "$@" </dev/null; }
volume() { mkdir -p "$1" && echo "--mount=type=bind,src=$PWD/$1,dst=$2,options=rbind:rw"; }
# terminate NAME JOB
terminate() { ctr tasks kill "$1" && wait "$2"; }

make_certificates() {
  local new=(openssl req -x509 -newkey rsa:2048 -nodes -days 1) name
  mkdir -p pki/etcd
  "${new[@]}" -subj /CN=etcd-ca -keyout pki/etcd/ca.key -out pki/etcd/ca.crt
  for name in etcd/{server,peer,healthcheck-client} apiserver-etcd-client; do
    "${new[@]}" -subj "/CN=${name#*/}" -keyout "pki/$name.key" -out "pki/$name.crt" -CA pki/etcd/ca.crt -CAkey pki/etcd/ca.key \
      -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1,IP:192.0.2.1
  done
}

# Source: kubeadm 1.37's static pod of a first control plane node.
pki=/etc/kubernetes/pki
launch_kubeadm_etcd() {
  launch etcd --net-host --seccomp "$(volume data /var/lib/etcd)" "$(volume pki/etcd $pki/etcd)" "$image" etcd \
    etcd --advertise-client-urls=https://192.0.2.1:2379 --cert-file=$pki/etcd/server.crt --client-cert-auth=true \
    --data-dir=/var/lib/etcd --feature-gates=InitialCorruptCheck=true --initial-advertise-peer-urls=https://192.0.2.1:2380 \
    --initial-cluster=one=https://192.0.2.1:2380 --key-file=$pki/etcd/server.key \
    --listen-client-urls=https://127.0.0.1:2379,https://192.0.2.1:2379 --listen-metrics-urls=http://127.0.0.1:2381 \
    --listen-peer-urls=https://192.0.2.1:2380 --name=one --peer-cert-file=$pki/etcd/peer.crt --peer-client-cert-auth=true \
    --peer-key-file=$pki/etcd/peer.key --peer-trusted-ca-file=$pki/etcd/ca.crt --snapshot-count=10000 \
    --trusted-ca-file=$pki/etcd/ca.crt --watch-progress-notify-interval=5s
  etcd=$!
}
kubeadm_etcdctl() {
  inside etcd etcdctl --endpoints=https://127.0.0.1:2379 --cacert=$pki/etcd/ca.crt \
    --cert=$pki/etcd/healthcheck-client.crt --key=$pki/etcd/healthcheck-client.key "$@"
}

# service NAME JQ-FILTER
service() { jq -r ".services.$1 | $2" compose.json; }

# As Compose does: each service has an address of its own, and finds the others by name.
launch_service() {
  local variables command network
  network=/proc/$(first_process "$1")/ns/net
  mapfile -t variables < <(service "$1" '.environment | to_entries[] | "--env=\(.key)=\(.value)"')
  read -ra command < <(service "$1" .command)
  launch "$1" --read-only --seccomp "--with-ns=network:$network" "${variables[@]}" \
    --mount=type=bind,src=/etc/hosts,dst=/etc/hosts,options=rbind:ro \
    "$(volume "$1" "$(service "$1" '.volumes[0] | split(":")[1]')")" "$(service "$1" .image)" "$1" "${command[@]}"
}

printf 'version = 2\ndisabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.grpc.v1.cri"]\n' >containerd.toml
containerd --config containerd.toml >containerd.log 2>&1 &
export CONTAINERD_SNAPSHOTTER=native
soon ctr version
holds_now "containerd imports it" ctr images import "$dist"/*.oci.tar
image=$(ctr images list --quiet)

mkdir files && tar -xOf "$dist"/*.oci.tar "$(tar -xOf "$dist"/*.oci.tar manifest.json | jq -r '.[0].Layers[0]')" | tar -C files -xz
holds_now "it has the licences" has_licences files/usr/share/doc/engram

launch plain "$image" plain
holds "without a command it is a member" inside plain etcdctl put greeting hello
for program in kube-controller-manager kube-scheduler; do
  holds_now "it has $program" inside plain $program --version
done
holds_now "as the first process it ends cleanly on SIGTERM" terminate plain $!

make_certificates 2>openssl.log
launch_kubeadm_etcd
for probe in readyz livez; do holds "kubeadm's probe /$probe passes" curl -fs "http://127.0.0.1:2381/$probe"; done
launch api --net-host --seccomp "$(volume pki $pki)" "$image" api kube-apiserver --cert-dir=$pki \
  --etcd-servers=https://127.0.0.1:2379 --etcd-cafile=$pki/etcd/ca.crt \
  --etcd-certfile=$pki/apiserver-etcd-client.crt --etcd-keyfile=$pki/apiserver-etcd-client.key
export KUBECONFIG=$PWD/pki/admin.kubeconfig
soon grep 'ready to serve' api.log
holds_now "kube-apiserver stores an object there" kubectl create configmap greeting
terminate api $!
terminate etcd "$etcd"
launch_kubeadm_etcd
holds "a new container has the data" prints default/greeting kubeadm_etcdctl get --prefix --keys-only /registry/configmaps
holds_now "etcdctl saves a snapshot" kubeadm_etcdctl snapshot save /var/lib/etcd/backup.db
holds_now "etcdutl restores it" inside etcd etcdutl snapshot restore /var/lib/etcd/backup.db --data-dir=/tmp/restored
terminate etcd "$etcd"

/usr/bin/python3 -c 'import json, sys, yaml; json.dump(yaml.safe_load(sys.stdin), sys.stdout)' \
  <"$root/build/package/compose.yaml" >compose.json
for member in m1 m2 m3; do
  add_machine $member
  echo "$(on $member hostname -i) $member" >>/etc/hosts
done
for member in m1 m2 m3; do launch_service $member; done
for member in m1 m2 m3; do
  mapfile -t health_check < <(service $member '.healthcheck.test[1:][]')
  holds "$member of the compose file is healthy" inside $member "${health_check[@]}"
done
holds_now "a member serves its advertised name" is 200 status m1:2379
holds_now "and rejects web pages" is 403 status -H 'Origin: https://page.example' m1:2379
soon inside m1 etcdctl put greeting hello
ctr tasks kill --signal=KILL m1
holds "two members serve what the lost third one took" prints hello inside m2 etcdctl --endpoints=m3:2379 get greeting
