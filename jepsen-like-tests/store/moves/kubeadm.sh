#!/usr/bin/env bash
# Moves a kubeadm cluster from its stacked etcd to Engram, back, and to Engram again, while a client writes and watches.
# The settings and the commands come from the last section of docs/how-to/move-from-etcd.md.
#
#   kubeadm.sh [NODES]   the number of control plane nodes, from 1 to 3; the default is 3
# shellcheck source=jepsen-like-tests/machines/cluster/checks.sh
. "$(dirname "$0")/../../machines/cluster/checks.sh"
in_sandbox || "$root/build/fetch.sh" etcd kubeadm
begin_suite "moves, kubeadm" "$@"
export KUBECONFIG=/etc/kubernetes/admin.conf PATIENCE=300
count=${1:-3} version=$(kubeadm version -o short) pki=/etc/kubernetes/pki
machines=(one two three)
machines=("${machines[@]:0:count}")

# Prints the page's code block that contains a text. The page's node 192.0.2.1N becomes 192.0.2.N, or is left out if it does not exist.
print_block() {
  awk -v RS='```[a-z]*\n' -v text="$1" 'NR % 2 == 0 && index($0, text)' "$root/docs/how-to/move-from-etcd.md" |
    sed -E "s/^# //; s/(192\.0\.2\.)1([1-3])/\1\2/g; s|, ?(cp.=)?https://192\.0\.2\.[$((count + 1))-9]:[0-9]+||g" | grep .
}

# run_block MACHINE TEXT
run_block() { print_block "$2" | on "$1" bash -e; }

prepare_machine() {
  local image
  on "$1" "$cluster/kubeadm/prepare.sh"
  on "$1" ctr -n k8s.io images import control-plane.tar
  for image in $(kubeadm config images list --kubernetes-version "$version" | grep -E '/(etcd|kube-(api|controller|scheduler))'); do
    on "$1" ctr -n k8s.io images tag localhost/control-plane:1 "$image"
  done
}

create_cluster() {
  local machine key join
  make_image control-plane.tar localhost/control-plane:1 program:{etcd,kube-apiserver,kube-controller-manager,kube-scheduler}
  for machine in "${machines[@]:1}"; do add_machine "$machine"; done
  for machine in "${machines[@]}"; do prepare_machine "$machine" >>prepare.log; done
  cat - "$cluster/kubeadm/sandbox.yaml" >kubeadm.yaml <<YAML
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $version
controlPlaneEndpoint: 192.0.2.1:6443
dns: {disabled: true}
proxy: {disabled: true}
YAML
  holds_now "kubeadm $version creates a cluster" kubeadm init --config kubeadm.yaml
  key=$(kubeadm init phase upload-certs --upload-certs --config kubeadm.yaml | tail -n 1)
  read -ra join < <(kubeadm token create --print-join-command --certificate-key "$key")
  for machine in "${machines[@]:1}"; do
    holds_now "$machine joins" on "$machine" "${join[@]}" --ignore-preflight-errors=SystemVerification
  done
  awk '/client-.*-data/ {print $2}' "$KUBECONFIG" | base64 -d >admin.pem
}

# Installs the files of the package that the service needs, and configures the service.
install_engram() {
  local address package=$root/build/package
  address=$(address_of "$1")
  on "$1" sh -c 'id engram || useradd --system engram' &>>prepare.log
  on "$1" install "$ENGRAM_BIN" /usr/bin/engram
  cat "$package"/units/{engram.service,service.conf} | on "$1" install -D /dev/stdin /usr/lib/systemd/system/engram.service
  print_block ETCD_NAME | sed "1,5 {s/cp1/cp${address##*.}/; s/192.0.2.1:/$address:/}" | cat "$package/etc/engram.env" - |
    on "$1" install -D /dev/stdin /etc/engram/engram.env
  run_block "$1" 'install -o engram'
}

start_engram() { mkdir -p "$1" && on "$1" env --chdir="$1" python3 "$cluster/../packages/start_unit.py" / engram; }

# find_listener MACHINE PORT: prints the process ID.
find_listener() { on "$1" ss -Hltnp "sport = :$2" | grep -oP -m 1 'pid=\K\d+'; }

# uses_store MACHINE ENDPOINT: checks that the machine's API server is ready, and has that endpoint as its first.
uses_store() {
  on "$1" grep -qF -e "--etcd-servers=https://$2" "/proc/$(find_listener "$1" 6443)/cmdline" && request "$1" /readyz
}

# request MACHINE PATH CURL-FLAGS...
request() { curl -sS --fail-with-body -m 60 --cacert $pki/ca.crt --cert admin.pem "https://$(address_of "$1"):6443$2" "${@:3}"; }

# Creates ConfigMaps through each API server in turn, and records the responses.
write() {
  local number=0 response
  until [ -e stop ]; do
    number=$((number + 1))
    if response=$(request "${machines[number % count]}" /api/v1/namespaces/default/configmaps?pretty=false \
      --json "{\"metadata\": {\"name\": \"write-$number\"}}" 2>&1); then
      echo "$response" >>acknowledged
    else
      echo "write-$number: $response" >>failed-writes.log
    fi
    sleep 0.5
  done
}

has_writes() { [ "$(wc -l <acknowledged)" -ge "$1" ]; }
await_writes() { soon has_writes $(($(wc -l <acknowledged) + 12)); }

# Reads objects, lists or watch events.
print_versions() { jq -r '(.items[]? // .object // .).metadata | "\(.name) \(.uid) \(.resourceVersion)"' | sort; }

# Checks that a command prints the object of every acknowledged write.
lists_all_writes() { print_versions <acknowledged >expected && ! comm -23 expected <("$@" | print_versions) | grep .; }

follow() { holds_now "follow $*" engram ctl follow "$@" && sed 's/^/    /' last.log; }

create_cluster
for machine in "${machines[@]}"; do soon uses_store "$machine" 127.0.0.1:2379; done
touch acknowledged
write &
writer=$!
await_writes

starts=()
for machine in "${machines[@]}"; do
  install_engram "$machine"
  start_engram "$machine" &
  starts+=($!)
done
for start in "${starts[@]}"; do wait "$start"; done
eval "$(print_block ETCDCTL_ENDPOINTS)"
follow status --wait

for machine in "${machines[@]}"; do
  holds_now "the switch is rejected while $machine uses etcd" prints 'other clients use the source' engram ctl follow switch
  run_block "$machine" --etcd-servers
  holds "the API server on $machine uses Engram" uses_store "$machine" 127.0.0.1:5379
done

# The restart of an API server fails its requests and ends its watches. The next steps must do neither.
await_writes
: >failed-writes.log
etcd_pid=$(find_listener one 2380)
for machine in "${machines[@]}"; do
  request "$machine" '/api/v1/namespaces/default/configmaps?watch' --no-buffer -m 0 >"$machine.events" 2>>watch.log &
done
follow switch && await_writes
follow switch --back && await_writes
follow switch && await_writes
follow finish --yes && await_writes
holds_now "the kubelet has not restarted etcd" test "$(find_listener one 2380)" = "$etcd_pid"
for machine in "${machines[@]}"; do run_block "$machine" etcd.yaml; done
for machine in "${machines[@]}"; do holds "etcd has stopped on $machine" fails find_listener "$machine" 2380; done
await_writes
touch stop && wait "$writer"
holds_now "no write has failed since step 2" fails grep . failed-writes.log
for machine in "${machines[@]}"; do holds "one watch on $machine has seen every write" lists_all_writes cat "$machine.events"; done

for machine in "${machines[@]}"; do
  on "$machine" sed -i -E '/^ETCD_(FOLLOW|FORWARD_WRITES)/d' /etc/engram/engram.env
  pid=$(find_listener "$machine" 5380)
  on "$machine" kill "$pid"
  soon fails on "$machine" kill -0 "$pid"
  holds_now "Engram restarts on $machine without --follow" start_engram "$machine"
done
soon request one /readyz
kubectl get -n kube-system configmap kubeadm-config -o json |
  jq --arg etcd "$(print_block external:)" '.data.ClusterConfiguration |= sub("etcd:\n( .*\n)+"; $etcd + "\n")' | kubectl replace -f -
holds_now "kubeadm upgrades the first node" kubeadm upgrade apply "$version" --yes \
  --ignore-preflight-errors=SystemVerification,CoreDNSUnsupportedPlugins,CoreDNSMigration
holds "its API server has the endpoints of kubeadm-config" uses_store one 192.0.2.1:5379
holds_now "kubeadm has not brought etcd back" test ! -e /etc/kubernetes/manifests/etcd.yaml
holds_now "all $(wc -l <acknowledged) acknowledged writes are stored" lists_all_writes kubectl get configmaps -o json
kubectl taint node one node-role.kubernetes.io/control-plane-
kubectl create deployment web --image=localhost/busybox:1 -- httpd -f
holds_now "a new Deployment runs" kubectl rollout status deployment web --timeout=300s
