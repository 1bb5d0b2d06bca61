#!/usr/bin/env bash
# Joins servers on separate machines: through closed firewalls, over IPv6, and at the same time. Prints the time until three
# servers are ready, and their memory.
# shellcheck source=jepsen-like-tests/machines/cluster/checks.sh
. "$(dirname "$0")/../checks.sh"
# shellcheck source=jepsen-like-tests/machines/cluster/servers.sh
. "$cluster/servers.sh"
begin_suite "joins of servers" "$@"

for machine in s1 s2 s3 s4; do add_machine $machine; done
began=$SECONDS
start_servers s1 s2 s3
echo "measured: three servers are ready after $((SECONDS - began)) s"

list_members() {
  engram ctl --endpoints "https://$(address_of s1):2379" --cacert s1/pki/store-ca.crt --cert s1/pki/store-admin.pem \
    --key s1/pki/store-admin.pem member list
}
members=$(list_members)
token=$(cluster_on s1 token server)

# is_rejected MESSAGE FLAGS...: the join of s4 fails with the message, and changes nothing.
is_rejected() {
  prints "cannot join.*$1" on s4 timeout 60 engram cluster join "$(url_of s1)" --token "$token" --data-dir "$SANDBOX/s4" "${@:2}" &&
    test ! -e s4 && test "$(list_members)" = "$members"
}

# check_closed FROM TO PORT MESSAGE
check_closed() {
  on "$2" iptables --append INPUT --source "$(address_of "$1")" --protocol tcp --dport "$3" --jump DROP
  holds_now "a join names the port $3 of $2 that $1 cannot reach" is_rejected "$4 $(address_of "$2"):$3"
  on "$2" iptables --delete INPUT --source "$(address_of "$1")" --protocol tcp --dport "$3" --jump DROP
}
check_closed s3 s4 2380 '"s3" cannot reach this machine at'
check_closed s4 s2 2380 'cannot reach the server "s2" at'
check_closed s4 s1 6443 'cannot reach'
holds_now "another API port is rejected" is_rejected 'must be 6443' --api-port 7443
holds_now "a loopback address is rejected" is_rejected loopback --address 127.0.0.1
holds_now "another machine's address is rejected" prints 'not an address of this machine' cluster_on s4 init --address "$(address_of s1)"

for machine in s1 s2 s3; do
  echo "measured: the idle server $machine uses $(($(on $machine xargs -a /run/launched.pid ps -o rss=) / 1024)) MiB"
done
for machine in s1 s2 s3; do
  holds_now "$machine stops cleanly, with or without a quorum" stop_engram $machine
  rm -r "${SANDBOX:?}/$machine"
  on $machine ip address add "fd00::${machine#s}/64" dev lan nodad
done

launch_engram s1 cluster init --store-only --address fd00::1
await_node s1
launch_engram s2 cluster join 'https://[fd00::1]:6443' --token "$(cluster_on s1 token server)" --address fd00::2
await_node s2
holds_now "a store that was joined over IPv6 accepts a write" cluster_on s2 token server
