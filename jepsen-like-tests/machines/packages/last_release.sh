# shellcheck shell=bash
# Creates a cluster from the packages in old/, which those in new/ can upgrade. Source this file after servers.sh.
# The servers are named s1, s2 and so on, and the workers w1, w2 and so on.
# shellcheck source=jepsen-like-tests/machines/packages/systemd.sh
. "$(dirname "${BASH_SOURCE[0]}")/systemd.sh"

engram_on() { on "$1" timeout 600 /usr/bin/engram "${@:2}"; }

# install_on MACHINE old|new: only s1 and the workers get the node package.
install_on() {
  local packages=("./$2"/engram_*.deb)
  [[ $1 = s[2-9] ]] || packages+=("./$2"/engram-node_*.deb)
  on "$1" apt-get install -y "${packages[@]}"
}

# add_old_machine MACHINE INIT-FLAGS...: s1 creates the cluster with these flags, and any other machine joins it.
add_old_machine() {
  local folder=cluster
  add_debian "$1"
  soon install_on "$1" old
  if [[ $1 = w* ]]; then folder=worker; fi
  ln -s ".disks/$1/debian/var/lib/engram/$folder" "$1"
  case $1 in
    s1) engram_on s1 cluster init "${@:2}" ;;
    s*) engram_on "$1" cluster join "$(url_of s1)" --token "$(engram_on s1 cluster token server)" ;;
    w*) engram_on "$1" node --join "$(url_of s1)" --token "$(engram_on s1 cluster token node)" ;;
  esac >/dev/null
}
