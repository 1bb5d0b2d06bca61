#!/usr/bin/env bash
# A dual-stack cluster on two subnets. The machine `one` is the router between them, and has no route to any pod.
#
#   main   192.0.2.0/24      a server with a node, and iptables-nft
#   near   192.0.2.0/24      iptables-legacy
#   far    198.51.100.0/24   only nft, a smaller MTU, and no IPv6 address
. "$(dirname "$0")/networks.sh"
. "$(dirname "$0")/../servers.sh"
in_sandbox || "$root/build/fetch.sh" firewalls
begin_suite "nodes on two subnets" "$@"

move_far_to() {
  on far sh -ec "ip -4 address flush dev lan; ip address add $1/24 dev lan; ip route add default via 198.51.100.254"
}

build_network() {
  local machine
  for machine in main near far; do
    add_machine $machine
    install_firewalls $machine
    on $machine sysctl -qw net.ipv4.conf.all.rp_filter=1
  done
  ip route delete default
  ip address add 192.0.2.254/24 dev lan
  ip address add 2001:db8::1/64 dev lan nodad
  ip link set to-far nomaster mtu 1400
  ip address add 198.51.100.254/24 dev to-far
  sysctl -qw net.ipv4.ip_forward=1
  on main ip address add 2001:db8::2/64 dev lan nodad
  on near ip address add 2001:db8::3/64 dev lan nodad
  # shellcheck disable=SC2016 # The other shell expands the variable.
  on near bash -c 'for it in /usr/sbin/ip{,6}tables{,-save,-restore}; do ln -sf xtables-legacy-multi $it; done'
  on far bash -c 'rm /usr/sbin/ip{,6}tables*; ip link set lan mtu 1400'
  move_far_to 198.51.100.1
}

check_paths() {
  local family all='^web-far web-main web-near$'
  holds "pods on one subnet reach each other" reach_each_other main near
  holds "pods on different subnets reach each other" reach_each_other main far
  holds "they also do with iptables-legacy" reach_each_other near far
  for family in 4 6; do
    holds_now "IPv$family: the route within a subnet is direct" routes_through main near $family lan
    holds_now "IPv$family: the route to the other subnet is a tunnel" routes_through main far $family engram-vxlan
    holds "IPv$family: a machine reaches a pod through the tunnel" host_reaches main far $family
    holds "IPv$family: so does the machine at the other end" host_reaches far main $family
    holds "IPv$family: a datagram larger than the MTU arrives" inside web-main "ping -c1 -W2 -s 4000 $(pod_address far $family)"
  done
  holds "a program that is bound to the node's address reaches a pod" host_reaches main far 4 --interface 192.0.2.2
  holds_now "the MTU of pods leaves space for the tunnel" prints '^1350$' inside web-far 'cat /sys/class/net/eth0/mtu'
  holds_now "the tunnel does not offload checksums" prints 'tx-checksum-ip-generic: off' on main ethtool -k engram-vxlan
  holds "with only nft, a pod has DNS and Services" prints "$all" answers web-far web
  holds "a Service has an IPv6 address" prints "$all" answers web-near "http://[$(field service/web '.spec.clusterIPs[1]')]"
  holds "a machine reaches that address" prints "$all" responders far "http://[$(field service/web '.spec.clusterIPs[1]')]"
  holds "a NodePort with iptables leads to all pods" prints "$all" responders one 192.0.2.3:30080
  holds "a NodePort with nftables leads to all pods" prints "$all" responders one 198.51.100.1:30080
  holds "an IPv6 NodePort leads to all pods" prints "$all" responders one 'http://[2001:db8::2]:30080'
  holds "with nftables, a pod reaches a machine outside the cluster" inside web-far 'ping -c1 -W2 192.0.2.1'
  holds "a pod reaches that machine over IPv6" inside web-near 'ping -c1 -W2 2001:db8::1'
  holds_now "the uplink still accepts router advertisements, and the bridge does not" \
    prints '^2 0$' on near bash -c 'cat /proc/sys/net/ipv6/conf/{lan,engram0}/accept_ra | xargs'
  holds_now "no node has reported a fault" fails prints 'PodNetworkFailed\|FirewallBlocksPods' kubectl get events
}

# check_tunnel_port MACHINE ADDRESS PEER: counts the datagrams that pass the node's rules. They are too short to be VXLAN packets.
check_tunnel_port() {
  local send="echo >/dev/udp/$2/8472"
  on "$1" nft 'add table ip count; add chain ip count input { type filter hook input priority 500; }
    add rule ip count input udp dport 8472 udp length < 50 counter'
  bash -c "$send"
  inside "web-$3" "timeout 1 nslookup a. $2:8472 || true" &>/dev/null
  inside "web-$1" "timeout 1 nslookup a. $2:8472 || true" &>/dev/null
  on "$3" bash -c "$send"
  PATIENCE=5 holds "on $1, the tunnel's port accepts a node, but no pod and no other machine" \
    prints 'packets 1 bytes 29$' on "$1" nft list table ip count
  on "$1" nft delete table ip count
}

check_server_without_node() {
  join_server plain
  holds "a server without a node reaches the pods on its subnet" host_reaches plain near 4
  holds "it reports the node that it cannot reach" prints 'ServerCannotReachPods.*--node' kubectl describe node far
}

check_node_without_tunnel() {
  local old=${RELEASE_0_2:-$ENGRAM_CACHE/release-0-2/engram} token
  token=$(cluster_on main token node)
  ENGRAM_BIN=$old launch_engram old node --join "$(url_of main)" --token "$token"
  await_node old
  start_web old
  holds "a node of release 0.2.0 is reached directly" reach_each_other main old 4
  holds "the node on the other subnet reports that it cannot" prints 'PodNetworkFailed.*earlier release' kubectl describe node far
  stop_engram old
  kubectl delete node old >/dev/null
}

check_changes() {
  on far nft flush ruleset
  holds "after a flush, the rules of kube-proxy and the node return" inside web-far 'timeout 3 wget -qO- web && ping -c1 -W2 192.0.2.1'
  stop_engram far
  holds_now "a stopped node with nftables leaves nothing behind" has_no_pod_network far
  move_far_to 198.51.100.7
  soon prints NotReady kubectl get node far
  start_engram far
  holds "the tunnel follows a node to its new address" reach_each_other main far
  holds_now "the old address is forgotten" fails prints '198.51.100.1\b' on main sh -c 'bridge fdb; ip neighbour; ip route; iptables-save'
  stop_engram far
  kubectl delete node far >/dev/null
  holds "the tunnel goes with the last node that needs it" fails on main ip link show engram-vxlan
  stop_engram near
  holds_now "a stopped node with iptables-legacy leaves nothing behind" has_no_pod_network near
  stop_engram plain
  holds_now "a stopped server leaves no routes behind" has_no_pod_network plain
}

build_network
init_server main --node --node-ip 192.0.2.2,2001:db8::2 "${dual_stack[@]}"
join_worker near --node-ip 192.0.2.3,2001:db8::3
join_worker far
create_web_service
for machine in main near far; do start_web $machine; done
check_paths
check_tunnel_port main 192.0.2.2 far
check_tunnel_port far 198.51.100.1 near
check_server_without_node
check_node_without_tunnel
check_changes
