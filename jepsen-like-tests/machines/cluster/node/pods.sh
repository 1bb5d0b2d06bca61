# shellcheck shell=bash
# What the suites of the node share: small pods, and what a node may leave on a machine.
. "$(dirname "${BASH_SOURCE[0]}")/../checks.sh"

# pod NAME SCRIPT [SPEC [CONTAINER]]: a pod of busybox. The last two are further fields, in YAML's flow style.
pod() {
  kubectl create --validate=false -f - >/dev/null <<YAML
apiVersion: v1
kind: Pod
metadata: {name: $1, labels: {app: ${1%-*}}}
spec: {containers: [{name: main, image: "localhost/busybox:1", command: [sh, -c, $(jq -n --arg it "$2" '$it')], ${4:-}}], ${3:-}}
YAML
}
idle='trap exit TERM; sleep 9999 & wait'

# web NAME [SPEC [CONTAINER]]: serves its name at /, and its caller's address at /cgi-bin/caller. Not ready while /busy exists.
web() {
  pod "$1" 'mkdir -p /www/cgi-bin; cd /www; hostname >index.html
    printf "#!/bin/sh\necho; echo \$REMOTE_ADDR" >cgi-bin/caller; chmod +x cgi-bin/caller; httpd -p 0.0.0.0:80; '"$idle" "${2:-}" \
    "readinessProbe: {exec: {command: [test, '!', -e, /busy]}, periodSeconds: 3, timeoutSeconds: 20, failureThreshold: 1}, ${3:-}"
}

ready() { kubectl wait pod --for=condition=Ready --timeout=10s "$@"; }
field() { kubectl get "$1" -o "jsonpath={$2}"; }
inside() { kubectl exec "$1" -- sh -c "$2"; }
fetch() { curl --silent --show-error --max-time 3 "$@"; }
# answers POD URL: the different answers to 20 requests, on one line.
answers() { inside "$1" "for i in \$(seq 20); do timeout 3 wget -qO- $2 || { echo lost; exit; }; done" | sort -u | xargs; }

# machine_state MACHINE
machine_state() {
  on "$1" bash -c 'cut -d" " -f5 /proc/self/mountinfo
    { iptables-save; ip6tables-save; } | grep -E "^-A|^:\S+ -" | sed "s/ \[.*//"
    ls /sys/class/net; ip route | sed "s/ linkdown//"; ip -4 -oneline address
    find /sys/fs/cgroup -name "engram-box*" -prune -o -name kubepods -print
    ps -e -o comm= | grep -E "engram|containerd|runc|kube|coredns|pause|httpd" || true'
}

# remember_machine MACHINE: gives it another program's rules, which must stay, and notes its state for is_as_before.
remember_machine() {
  on "$1" sh -c 'iptables -N OTHER && iptables -A FORWARD -j OTHER && iptables -P FORWARD DROP'
  machine_state "$1" >"$1.before"
}
is_as_before() { machine_state "$1" | diff "$1.before" -; }
