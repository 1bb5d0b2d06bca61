# The steps that the scripts in proofs/ are made of. `engram-kubernetes ecosystem` runs each script in an empty folder, with
# KUBECONFIG for a new cluster, the folders PEERS and ECOSYSTEM, and a free WEBHOOK_PORT.
set -euo pipefail
here=$(dirname "${BASH_SOURCE[0]}")
PATH=$ECOSYSTEM/bin:$PEERS:$PATH
trap '[ $? = 0 ] || tail -n 20 ./*.log 2>/dev/null' EXIT

# Counts as one test.
held() { echo "held: $*"; }

# start PROGRAM...: runs it until the script ends.
start() { setpriv --pdeathsig KILL -- "$@" >"$1.log" 2>&1 & }

# prints TEXT COMMAND...: the command succeeds and prints exactly this.
prints() {
  local output
  output=$("${@:2}") && [ "$output" = "$1" ] && return
  echo "${*:2}: expected '$1', got '$output'"
  return 1
}

# refused WORDS COMMAND...: the command fails with these words.
refused() {
  local output
  ! output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] && return
  echo "${*:2}: expected a refusal with '$1', got '$output'"
  return 1
}

# eventually COMMAND...: the command succeeds within two minutes.
eventually() {
  local deadline=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    if ((SECONDS > deadline)); then "$@"; return; fi
    sleep 1
  done
}

# field OBJECT PATH
field() { kubectl get "$1" --show-managed-fields -o "jsonpath={$2}"; }

# apply YAML [FLAG...]
apply() { kubectl apply --server-side -f - "${@:2}" <<<$'---\n'"$1"; }

# Writes tls.crt and tls.key for 127.0.0.1, and sets ca_bundle.
make_certificate() {
  local new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
  "${new[@]}" -subj /CN=ca -keyout ca.key -out ca.crt
  "${new[@]}" -subj /CN=webhook -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key \
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
  ca_bundle=$(base64 -w0 ca.crt)
}

define_greetings() {
  kubectl apply -f "$here/greetings.yaml"
  eventually kubectl get greetings
}

# greet VERSION NAME SPEC [FLAG...]
greet() { apply "{apiVersion: proofs.test/$1, kind: Greeting, metadata: {name: $2}, spec: {$3}}" "${@:4}"; }

# What both operators must achieve.
check_operator() {
  greet v1 first 'text: hi'
  eventually prints hi field configmap/first .data.text
  greet v1 first 'text: ho'
  eventually prints 2 field greeting/first .status.observedGeneration
  prints ho field configmap/first .data.text
  held "the operator follows its object and writes the status"

  kubectl patch configmap first -p '{"data": {"text": "other"}}'
  eventually prints ho field configmap/first .data.text
  held "it takes back a field that somebody changed"

  prints proofs.test/goodbye field greeting/first '.metadata.finalizers[0]'
  kubectl delete greeting first --timeout=120s
  eventually refused NotFound kubectl get configmap first
  held "its finalizer is removed, and what the object owned is collected"

  kubectl create namespace team
  greet v1 second 'text: hi' -n team
  eventually kubectl get configmap second -n team
  kubectl delete namespace team --timeout=120s
  prints '' kubectl get greetings -A -o name
  held "a namespace is deleted with its custom objects"
}
