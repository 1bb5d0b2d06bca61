#!/usr/bin/env bash
# Logs, exec, attach, cp, debug, forwarded ports and proxies, through our API server to real kubelets and containers.
. "$(dirname "$0")/checks.sh"
. "$cluster/image.sh"
begin_suite streams "$@"

image=localhost/tools:1
api=/api/v1/namespaces/default

is() { [ "$("${@:2}" | tee "$SANDBOX/answer.log")" = "$1" ]; }
is_ready() { kubectl wait --for=condition=Ready --timeout=0 pod "$@"; }
memory_peak_mib() { awk '/VmHWM/ { print int($2 / 1024) }' "/proc/${nodes[one]}/status"; }

# serve POD NODE: a web server, with and without TLS.
serve() {
  kubectl run "$1" --image=$image --port=80 --overrides="{\"spec\": {\"nodeName\": \"$2\"}}" --command -- sh -c \
    'echo first; echo second; cd /www; httpd; exec openssl s_server -quiet -WWW -port 443 -cert /tls.pem 2>/dev/null'
  soon prints '<a href' kubectl get --raw "$api/pods/https:$1:443/proxy/index.html"
}

passes_input() { kubectl exec -i "$1" -- cat <noise | cmp - noise; }
copies() { kubectl cp noise "$1:/www/noise" && kubectl cp "$1:/www/noise" back && cmp noise back && rm back; }
has_terminal() { script -qec "kubectl exec -it $1 -- tty" /dev/null </dev/null | grep /dev/pts; }
attaches() { echo "echo \$((6 * 7)) $1" | kubectl attach -i shell && PATIENCE=60 soon prints "^42 $1" kubectl logs shell; }
forwards() (
  kubectl port-forward "$1" 8080:80 >forward.log &
  trap 'kill $!; wait; rm forward.log' EXIT
  PATIENCE=60 soon grep Forwarding forward.log
  curl -fsS http://127.0.0.1:8080/noise | cmp - noise
)

# sessions WAY POD
sessions() {
  holds_now "$1: exec returns the exit code" prints 'exit code 3' kubectl exec "$2" -- sh -c 'exit 3'
  holds_now "$1: exec keeps errors apart" is out kubectl exec "$2" -- sh -c 'echo out; echo error >&2'
  holds_now "$1: exec passes input to its end" passes_input "$2"
  holds_now "$1: exec has a terminal" has_terminal "$2"
  holds_now "$1: cp copies both ways" copies "$2"
  holds_now "$1: port-forward" forwards "$2"
}

mkdir -p files/www/{folder,apis/pod.test}
echo '<a href="/folder">next</a>' >files/www/index.html
echo '{"kind": "APIResourceList", "groupVersion": "pod.test/v1", "resources": []}' >files/www/apis/pod.test/v1
echo inside >files/www/folder/index.html
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=web -keyout - 2>/dev/null >files/tls.pem
head -c 4M /dev/urandom >noise
make_image tools.tar $image busybox program:openssl folder:files
start_cluster
load_image tools.tar
kubectl run again --image=$image --command -- sh -c 'echo crashed; exit 1'
kubectl run shell --image=$image --stdin --attach=false --leave-stdin-open --command -- sh
kubectl run ends --image=$image --restart=Never --command -- sh -c 'echo early; until [ -e /go ]; do sleep 1; done; echo late; sleep 2'
serve web one
kubectl expose pod web --port=443
soon is_ready web shell ends

holds "logs" is $'first\nsecond' kubectl logs web
holds_now "logs --tail --limit-bytes" is sec kubectl logs web --tail=1 --limit-bytes=3
holds_now "logs --since --timestamps" prints '^2.*Z first' kubectl logs web --since=1h --timestamps
holds "logs --since leaves older lines out" is '' kubectl logs web --since=1s
holds "logs --previous" is crashed kubectl logs again --previous
holds_now "the kubelet's refusal is passed on" prints 'BadRequest.*previous terminated' kubectl logs web --previous
kubectl logs --follow ends >followed &
soon grep early followed
kubectl exec ends -- touch /go
wait $!
holds_now "logs --follow ends with the container" is $'early\nlate' cat followed

holds_now "kubectl needs no fallback" fails prints fallback kubectl -v=6 exec web -- true
sessions WebSocket web
holds_now "WebSocket: attach" attaches new
KUBECTL_REMOTE_COMMAND_WEBSOCKETS=false KUBECTL_PORT_FORWARD_WEBSOCKETS=false sessions SPDY web
KUBECTL_REMOTE_COMMAND_WEBSOCKETS=false holds_now "SPDY: attach" attaches old
kubectl debug web --image=$image --target=web --container=look --profile=general -- ps
holds "debug sees the pod's processes" prints s_server kubectl logs web -c look

holds_now "a pod's links lead through the proxy" prints "\"$api/pods/web/proxy/folder\"" kubectl get --raw $api/pods/web/proxy
holds_now "so do its redirects" is inside kubectl get --raw $api/pods/web/proxy/folder
holds "a service's proxy, with TLS" is inside kubectl get --raw $api/services/https:web:443/proxy/folder/index.html
holds_now "a node's proxy" prints '"name":"web"' kubectl get --raw /api/v1/nodes/one/proxy/pods
kubectl create -f - <<END
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.pod.test}
spec: {group: pod.test, version: v1, groupPriorityMinimum: 1, versionPriority: 1, insecureSkipTLSVerify: true,
       service: {namespace: default, name: web}}
END
holds "an extension server in a pod" prints APIResourceList kubectl get --raw /apis/pod.test/v1
kubectl delete apiservice v1.pod.test

before=$(memory_peak_mib)
read_late() { kubectl exec web -- dd if=/dev/zero bs=1M count=2048 | { sleep 5 && wc -c; }; }
holds_now "two gigabytes reach a reader that begins late" is $((2 << 30)) read_late
growth=$(($(memory_peak_mib) - before))
holds_now "they cost $growth MiB" test $growth -lt 32
kubectl exec web -- sleep 1000 &
soon prints 'requests{verb="CONNECT"} 1$' kubectl get --raw /metrics
kill $!
holds "a dropped connection ends" prints 'requests{verb="CONNECT"} 0$' kubectl get --raw /metrics

# As kubelets before 1.36, this one translates no WebSocket for its runtime.
join_node two --kubelet-arg=--feature-gates=ExtendWebSocketsToKubelet=false
load_image tools.tar two
serve far two
soon is_ready far
soon kubectl logs far
sessions "an older kubelet" far
kill_machine two
holds_now "a dead node is named" prints 'dial tcp 192.0.2.2:10250' kubectl exec far -- true
