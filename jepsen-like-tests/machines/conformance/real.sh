# shellcheck shell=bash
# The real etcd, kube-apiserver, kube-controller-manager and kube-scheduler, with the node of `engram node`. For a sandbox.

# certificate NAME SUBJECT OPENSSL-FLAGS...
certificate() {
  openssl req -x509 -newkey rsa:2048 -nodes -days 2 -keyout "$1.key" -out "$1.crt" -subj "$2" "${@:3}" 2>>openssl.log
}

# signed_by AUTHORITY NAME SUBJECT OPENSSL-FLAGS...
signed_by() { certificate "${@:2}" -CA "$1.crt" -CAkey "$1.key" -addext basicConstraints=CA:FALSE; }

make_credentials() {
  certificate ca /CN=kubernetes
  certificate proxy-ca /CN=front-proxy
  signed_by ca admin /O=system:masters/CN=admin
  signed_by ca server /CN=kube-apiserver \
    -addext subjectAltName=IP:192.0.2.1,IP:10.96.0.1,DNS:kubernetes.default.svc,DNS:kubernetes.default.svc.cluster.local
  signed_by proxy-ca proxy /CN=front-proxy-client
  openssl genrsa -out accounts.key 2048
  kubectl config set-cluster real --server=https://192.0.2.1:6443 --certificate-authority=ca.crt --embed-certs
  kubectl config set-credentials admin --client-certificate=admin.crt --client-key=admin.key --embed-certs
  kubectl config set-context real --cluster=real --user=admin
  kubectl config use-context real
}

start_real_cluster() {
  make_credentials >/dev/null
  etcd --data-dir etcd >etcd.log 2>&1 &
  kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=192.0.2.1 --service-cluster-ip-range=10.96.0.0/16 \
    --tls-cert-file=server.crt --tls-private-key-file=server.key --client-ca-file=ca.crt --allow-privileged \
    --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction --enable-bootstrap-token-auth \
    --service-account-{key,signing-key}-file=accounts.key --service-account-issuer=https://kubernetes.default.svc.cluster.local \
    --kubelet-client-certificate=admin.crt --kubelet-client-key=admin.key --kubelet-preferred-address-types=InternalIP \
    --proxy-client-cert-file=proxy.crt --proxy-client-key-file=proxy.key --requestheader-client-ca-file=proxy-ca.crt \
    --requestheader-username-headers=X-Remote-User --requestheader-group-headers=X-Remote-Group \
    --requestheader-extra-headers-prefix=X-Remote-Extra- >kube-apiserver.log 2>&1 &
  soon kubectl get --raw /readyz
  kube-controller-manager --kubeconfig="$KUBECONFIG" --leader-elect=false --controllers='*,bootstrapsigner,tokencleaner' \
    --use-service-account-credentials --service-account-private-key-file=accounts.key --root-ca-file=ca.crt \
    --cluster-signing-cert-file=ca.crt --cluster-signing-key-file=ca.key --flex-volume-plugin-dir="$SANDBOX/plugins" \
    --allocate-node-cidrs --cluster-cidr=10.244.0.0/16 >kube-controller-manager.log 2>&1 &
  kube-scheduler --kubeconfig="$KUBECONFIG" --leader-elect=false >kube-scheduler.log 2>&1 &
  soon kubectl get serviceaccount default
  engram node --kubeconfig "$KUBECONFIG" --data-dir "$SANDBOX/one" >one.log 2>&1 &
  nodes[one]=$!
  await_node one
}
