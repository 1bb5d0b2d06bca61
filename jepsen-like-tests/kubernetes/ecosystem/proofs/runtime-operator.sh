# An operator made with controller-runtime, with webhooks for conversion and admission.
. "$(dirname "$0")/../steps.sh"

client_config() { echo "clientConfig: {url: 'https://127.0.0.1:$WEBHOOK_PORT/$1', caBundle: $ca_bundle}"; }

# configure SORT VERB: an admission webhook for v1.
configure() {
  apply "{apiVersion: admissionregistration.k8s.io/v1, kind: $1WebhookConfiguration, metadata: {name: manners},
    webhooks: [{name: manners.proofs.test, sideEffects: None, admissionReviewVersions: [v1],
      $(client_config "$2-proofs-test-v1-greeting"),
      rules: [{operations: [CREATE, UPDATE], apiGroups: [proofs.test], apiVersions: [v1], resources: [greetings]}]}]}"
}

make_certificate
define_greetings
start runtime-operator -port "$WEBHOOK_PORT"
kubectl patch crd greetings.proofs.test --type=json -p "[{op: add, path: /spec/versions/1/served, value: true},
  {op: add, path: /spec/conversion, value: {strategy: Webhook,
    webhook: {conversionReviewVersions: [v1], $(client_config convert)}}}]"
configure Mutating mutate
configure Validating validate

eventually refused 'be polite' greet v2 new 'message: rude' --dry-run=server
greet v2 new ''
prints hello field greetings.v2.proofs.test/new .spec.message
held "admission webhooks for v1 default and refuse objects of v2"

greet v2 new 'message: hey'
eventually prints hey field configmap/new .data.text
refused .spec.message greet v1 new 'text: other' --field-manager=other
kubectl delete greeting new --timeout=120s
held "its conversion webhook converts objects and conflicts"

check_operator
