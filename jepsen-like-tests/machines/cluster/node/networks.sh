# shellcheck shell=bash
# shellcheck disable=SC2016 # The scripts in single quotes run in another shell.
# Helpers for the suites on the pod network. Each node runs the dual-stack pod web-NODE, behind the Service `web`.
. "$(dirname "${BASH_SOURCE[0]}")/pods.sh"

# shellcheck disable=SC2034
dual_stack=(--pod-range '10.244.0.0/16,fd00:10:244::/56' --service-range '10.96.0.0/16,fd00:10:96::/112')

# install_firewalls MACHINE: adds nft, ufw, firewalld and ethtool. From here on, the machine has its own /usr and /etc.
install_firewalls() {
  on "$1" bash -ec 'mkdir -p /run/layers/{usr,etc}/{upper,work}
    cp /etc/hosts /etc/resolv.conf /run/layers/etc/upper
    for it in usr etc; do
      mount -t overlay -o "lowerdir=$0/$it:/$it,upperdir=/run/layers/$it/upper,workdir=/run/layers/$it/work" overlay /$it
    done' "$ENGRAM_CACHE/firewalls/overlay"
}

# start_web MACHINE: the pod serves its name at /, its caller's address at /cgi-bin/caller, and 4 MiB at /large.
start_web() {
  load_image "$(busybox_image)" "$1"
  pod "web-$1" 'mkdir -p /www/cgi-bin; cd /www; hostname >index.html; head -c 4194304 /dev/urandom >large
    printf "#!/bin/sh\necho; echo \$REMOTE_ADDR" >cgi-bin/caller; chmod +x cgi-bin/caller; httpd -p 80; '"$idle" "nodeName: $1"
  soon ready "web-$1"
}

create_web_service() {
  kubectl create -f - >/dev/null <<YAML
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, ipFamilyPolicy: RequireDualStack, selector: {app: web}, ports: [{port: 80, nodePort: 30080}]}
YAML
}

# pod_address MACHINE FAMILY, where FAMILY is 4 or 6. pod_url takes the same arguments.
pod_address() { field "pod/web-$1" ".status.podIPs[$(($2 == 6))].ip"; }
pod_url() { if [ "$2" = 6 ]; then echo "http://[$(pod_address "$@")]"; else echo "http://$(pod_address "$@")"; fi; }

# reaches FROM TO [FAMILIES]: one node's pod calls the other's under its own address, and a large response arrives whole.
reaches() {
  local family url
  for family in ${3:-4 6}; do
    url=$(pod_url "$2" "$family")
    prints "$(pod_address "$1" "$family")\] 4194304$" \
      inside "web-$1" "echo \$(timeout 3 wget -qO- $url/cgi-bin/caller && timeout 20 wget -qO- $url/large | wc -c)" || return
  done
}
reach_each_other() { reaches "$@" && reaches "$2" "$1" "${3:-}"; }

# host_reaches FROM TO FAMILY [CURL-FLAGS...]: a machine calls a node's pod.
host_reaches() { prints "^web-$2$" on "$1" curl -sm 3 "${@:4}" "$(pod_url "$2" "$3")"; }

# responders MACHINE URL: the different responses to 30 requests of a machine, on one line.
responders() { on "$1" sh -c 'for _ in $(seq 30); do curl -sm 3 "$0" || { echo lost; exit; }; done' "$2" | sort -u | xargs; }

# routes_through FROM TO FAMILY INTERFACE
routes_through() { prints " dev $4 " on "$1" ip route get "$(pod_address "$2" "$3")"; }

# has_no_pod_network MACHINE: no interface, route or rule of a node remains.
has_no_pod_network() {
  ! on "$1" sh -c 'ip link; ip -4 route; ip -6 route; nft list ruleset; iptables-save; ip6tables-save; true' 2>&1 |
    grep -iE 'engram|kube|proto 10[12]|8472'
}
