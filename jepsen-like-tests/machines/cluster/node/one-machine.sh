#!/usr/bin/env bash
# `engram dev --containers`: the rights of node and pod, Services, DNS, volumes, and a second start.
. "$(dirname "$0")/pods.sh"
begin_suite "one node" "$@"

check_rights() {
  make_image kubectl.tar localhost/kubectl:1 busybox program:kubectl
  holds_now "an archive is loaded" prints 'loaded localhost/kubectl:1' engram node load-image kubectl.tar --data-dir one
  {
    kubectl create secret generic other --from-literal=word=hidden
    kubectl create rolebinding edit --clusterrole=edit --serviceaccount=default:default
    kubectl run client --image=localhost/kubectl:1 --restart=Never --override-type=strategic \
      --overrides='{"spec": {"containers": [{"name": "client", "envFrom": [{"secretRef": {"name": "mine"}}]}]}}' \
      -- sh -c 'kubectl create configmap "$word" --from-literal=user="`kubectl auth whoami`"'
  } >/dev/null
  holds "a pod runs to its end" prints Succeeded field pod/client .status.phase
  holds_now "it read its Secret, and used its token at the Service of the API" \
    prints system:serviceaccount:default:default field configmap/hello .data.user
  holds_now "the node may not read the Secrets of others" \
    prints "no relationship found" kubectl --kubeconfig one/node/node.kubeconfig get secret other
  holds_now "the kubelet has a certificate of the cluster, and refuses strangers" \
    prints Unauthorized fetch --cacert one/kubernetes/ca.crt https://192.0.2.1:10250/pods
  holds_now "the node removes a deleted pod" kubectl delete pod client --timeout=90s
}

check_store_access() {
  local url=http://127.0.0.1:2379/version
  holds_now "root reads the store" prints secrets/default/mine engram ctl get --prefix --keys-only /registry/secrets/
  holds_now "another user does not" fails setpriv --reuid=65534 --regid=65534 --clear-groups curl -fs $url
  holds "the log names that user" grep 'user 65534 did not start' one/n1.log
  pod intruder "wget -qO- $url || echo rejected" "hostNetwork: true, restartPolicy: Never"
  holds "nor does a pod that runs as root on the host's network" prints '^rejected$' kubectl logs intruder
  holds_now "the log names the reason" grep 'the client runs in a pod' one/n1.log
  kubectl delete pod intruder >/dev/null
}

check_services() {
  web web-a "hostname: web-a, subdomain: all" "ports: [{containerPort: 80, hostPort: 8080}]"
  web web-b
  kubectl create service nodeport web --tcp=80 --node-port=30080 >/dev/null
  kubectl expose service web --name=all --cluster-ip=None >/dev/null
  soon ready web-a web-b
  holds "a Service spreads requests over its pods" prints '^web-a web-b$' answers web-a web.default.svc.cluster.local
  holds "a headless Service names each pod" prints '^web-a$' answers web-b web-a.all
  holds "the machine reaches a Service's address" prints '^web-' fetch "$(field service/web .spec.clusterIP)"
  holds "a NodePort answers" prints '^web-' fetch 192.0.2.1:30080
  holds "a hostPort answers" prints '^web-a' fetch 192.0.2.1:8080
  pod plain 'httpd -p 0.0.0.0:80 -h /tmp && echo listens; '"$idle" "securityContext: {runAsUser: 1000}"
  holds "a pod without root listens on port 80" prints '^listens$' kubectl logs plain
  kubectl delete pod plain >/dev/null
  inside web-b 'touch /busy'
  holds "a Service skips a pod that is not ready" prints '^web-a$' answers web-b web
}

check_volumes() {
  mkdir host disk && echo from-host >host/word
  kubectl create configmap settings --from-literal=colour=red >/dev/null
  kubectl create -f - >/dev/null <<YAML
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  local: {path: $PWD/disk}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [one]}]}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: disk}
spec: {storageClassName: "", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
YAML
  pod files "echo start | tee -a /empty/starts >>/disk/starts; $idle" "volumes: [
    {name: empty, emptyDir: {}}, {name: host, hostPath: {path: $PWD/host}}, {name: map, configMap: {name: settings}},
    {name: secret, secret: {secretName: mine}}, {name: disk, persistentVolumeClaim: {claimName: disk}},
    {name: both, projected: {sources: [{secret: {name: mine}},
      {downwardAPI: {items: [{path: name, fieldRef: {fieldPath: metadata.name}}]}}]}}]" \
    "volumeMounts: [$(for name in empty host map secret disk both; do printf '{name: %s, mountPath: /%s},' $name $name; done)]"
  pod shared "$idle" "volumes: [{name: nfs, nfs: {server: 192.0.2.1, path: /export}}]" \
    "volumeMounts: [{name: nfs, mountPath: /nfs}]"
  soon ready files
  holds "an emptyDir is written" prints '^start$' inside files 'cat /empty/starts'
  holds "a hostPath is read" prints from-host inside files 'cat /host/word'
  holds "a ConfigMap and a Secret are files" prints '^redhello$' inside files 'cat /map/colour /secret/word'
  holds "a projected volume has all its sources" prints '^hellofiles$' inside files 'cat /both/word /both/name'
  holds "a local volume is the machine's folder" grep start disk/starts
  kubectl patch configmap settings -p '{"data": {"colour": "blue"}}' >/dev/null
  # A change of the pod spares the wait for the kubelet's next round.
  kubectl annotate pod files round=2 >/dev/null
  holds "a changed ConfigMap reaches the pod" prints blue inside files 'cat /map/colour'
  holds "an NFS volume is passed on to mount" prints '-t nfs 192.0.2.1:/export' kubectl describe pod shared
}

check_restarts() {
  local address
  address=$(field service/web .spec.clusterIP)
  kill -KILL "${nodes[one]}" && { wait "${nodes[one]}" 2>/dev/null || true; }
  holds "the supervised programs end with a killed engram" fails pgrep -x 'kubelet|kube-proxy|containerd'
  holds_now "the pods keep serving" prints '^web-a' fetch "$address"
  start_cluster
  holds "the next start takes them over" prints '^1$' inside files 'wc -l </empty/starts'
  stop_node one
  PATIENCE=10 holds "after a stop, nothing stays mounted, running or in iptables" is_as_before one
  holds_now "the data does not start without containers" prints 'needs --containers' timeout 20 engram dev --data-dir one
  start_cluster --ephemeral
  holds "pods come back, behind the same Service address" prints '^web-a web-b$' answers web-a "$address"
  holds "they have their volumes" prints '^4$' inside files 'cat /empty/starts /disk/starts | wc -l'
  stop_node one
  holds_now "--ephemeral removes the cluster, and spares a local volume" test ! -e one -a -s disk/starts
}

remember_machine one
start_cluster
holds_now "the node is ready when the command says so" prints '^one *Ready' kubectl get nodes
load_image "$(busybox_image)"
kubectl create secret generic mine --from-literal=word=hello >/dev/null
check_rights
check_store_access
check_services
check_volumes
check_restarts
