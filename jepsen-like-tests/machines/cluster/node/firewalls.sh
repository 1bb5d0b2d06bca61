#!/usr/bin/env bash
# Host firewalls on the machine `one`, which runs the API server and a node. Each is opened only for the API and kubelet ports.
. "$(dirname "$0")/networks.sh"
in_sandbox || "$root/build/fetch.sh" firewalls
begin_suite "host firewalls" "$@"

pods_work() {
  inside web-one 'timeout 3 nslookup kubernetes.default.svc.cluster.local && timeout 3 nc kubernetes 443 -e true' &&
    reach_each_other one two && host_reaches two one 4 &&
    prints '^web-one web-two$' answers web-one web && prints '^web-one web-two$' responders two 192.0.2.1:30080
}

# kube-proxy's health port stands for any other service of the machine.
is_other_port_open() { on two curl -sm 2 192.0.2.1:10256/livez; }

check_firewall() {
  conntrack --flush 2>/dev/null
  holds "$1: pods reach DNS, the API and each other" pods_work
  holds_now "$1: other ports stay closed" fails is_other_port_open
}

check_final_reject() {
  iptables-legacy-restore <<RULES
*filter
-A INPUT -i lo -j ACCEPT
-A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
-A INPUT -i lan -p tcp -m multiport --dports 6443,10250 -j ACCEPT
-A INPUT -m comment --comment "everything else" -j REJECT
-N FLOOD
-A FLOOD -m limit --limit 1000/second --limit-burst 1000 -j RETURN
-A FLOOD -j DROP
-A FORWARD -m conntrack --ctstate NEW -j FLOOD
-A FORWARD -d 192.0.2.2 -p icmp -j DROP
-A FORWARD -j REJECT
COMMIT
RULES
  iptables-legacy-save >saved.rules
  check_firewall "a final REJECT in iptables-legacy"
  iptables-legacy --flush
  soon inside web-one 'ping -c1 -W2 192.0.2.2'
  grep -v ENGRAM saved.rules | iptables-nft-restore
  check_firewall "a final REJECT in iptables-nft"
  holds_now "the administrator's specific rules still apply to pods" fails inside web-one 'ping -c1 -W2 192.0.2.2'
  iptables-nft --flush
}

check_ufw() {
  cp /usr/share/ufw/{ufw.conf,iptables/*.rules} /etc/ufw/
  { ufw allow in on lan to any port 6443,10250 proto tcp && ufw --force enable; } >ufw.log 2>&1
  check_firewall ufw
  { ufw default reject incoming && ufw default reject routed && ufw reload; } >ufw.log 2>&1
  check_firewall "ufw after a reload"
  ufw disable >ufw.log 2>&1
}

# load_nftables LAST-INPUT-RULES
load_nftables() {
  nft --file - <<RULES
flush ruleset
table inet filter {
  chain input {
    type filter hook input priority filter; policy drop;
    iif lo accept
    ct state established,related accept
    iifname lan tcp dport { 6443, 10250 } accept
    $1
  }
  chain flood { limit rate 1000/second burst 1000 packets return; drop; }
  chain forward {
    type filter hook forward priority filter; policy accept;
    ct state new jump flood
    ip daddr 192.0.2.2 ip protocol icmp drop
    counter reject
  }
}
RULES
}

check_nftables() {
  local last
  load_nftables ''
  check_firewall "nftables with a drop policy"
  for last in 'meta l4proto udp reject; ip protocol tcp reject' 'pkttype host limit rate 500/second reject' 'ct state new,invalid drop'; do
    load_nftables "$last"
    check_firewall "nftables after a reload that ends with $last"
  done
  holds_now "specific rules after a rate limit still apply to pods" fails inside web-one 'ping -c1 -W2 192.0.2.2'
  nft delete table inet filter
  # Only the process that created this table can change it, and the table ends with that process.
  exec 8> >(nft --interactive >/dev/null)
  echo 'add table inet locked { flags owner; chain forward { type filter hook forward priority 0; policy drop; }; }' >&8
  holds "a firewall that cannot be opened is reported, with the fix" \
    prints 'FirewallBlocksPods.*accept input from engram0.*inet locked' kubectl describe node one
  exec 8>&-
}

check_firewalld() {
  id messagebus &>/dev/null || useradd --system messagebus
  mkdir -p /run/dbus
  dbus-daemon --system --fork
  firewall-offline-cmd --add-port=6443/tcp --add-port=10250/tcp >firewalld.log
  firewalld --nofork --nopid >firewalld.log 2>&1 &
  soon firewall-cmd --state
  check_firewall firewalld
  firewall-cmd --reload >/dev/null
  check_firewall "firewalld after a reload"
}

add_machine two
install_firewalls two
install_firewalls one
start_cluster "${dual_stack[@]}"
join_node two --proxy-mode nftables
create_web_service
for machine in one two; do start_web $machine; done
holds "without a firewall, pods work" pods_work
holds_now "without a firewall, the other port is open" is_other_port_open
check_final_reject
check_ufw
check_nftables

stop_node two
join_node two --force-vxlan
on two iptables -t raw -A PREROUTING -i lan -s 10.244.0.0/16 -j DROP
holds "with --force-vxlan on one node, pods work on a network that drops their addresses" pods_work
stop_node two
join_node two
check_firewalld

nft 'add table inet filter; add chain inet filter forward { type filter hook forward priority 0; policy drop; }'
soon prints engram-pods nft list table inet filter
stop_node one
holds_now "a stopped node leaves nothing in any firewall" has_no_pod_network one
holds_now "the firewalls keep their own rules" prints 'tcp dport 6443' nft list ruleset
