# Sourced before each block of a page that runs in the sandbox: the shell that the pages take for granted.

export KUBECONFIG=$PWD/engram-dev/kubeconfig KUBECACHEDIR=$PWD/kubectl-cache
export PATH=${ENGRAM_CACHE:-$HOME/.cache/engram}/addons/bin:$PATH

# Printed after a block that failed.
describe_cluster() {
  set +e
  kubectl --request-timeout=10s get nodes,pods,services --all-namespaces -o wide
  kubectl --request-timeout=10s get events --all-namespaces --field-selector type=Warning | tail -n 15
}
