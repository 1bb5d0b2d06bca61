# cert-manager's chart, definitions and webhook. The chart's pods are simulated; the webhook runs beside the cluster.
. "$(dirname "$0")/../steps.sh"

# object KIND SPEC
object() { apply "{apiVersion: cert-manager.io/v1, kind: $1, metadata: {name: mine}, spec: {$2}}"; }

make_certificate
start cert-manager-webhook -test.v -port "$WEBHOOK_PORT" -- --kubeconfig "$KUBECONFIG" \
  --tls-cert-file tls.crt --tls-private-key-file tls.key
# The annotation tells the simulated node how the chart's Job ends.
helm install cert-manager "$ECOSYSTEM/cert-manager/deploy/charts/cert-manager" -n cert-manager --create-namespace --wait \
  --set 'startupapicheck.podAnnotations.engram\.dev/script=exit 0' \
  --set "crds.enabled=true,webhook.url.host=127.0.0.1:$WEBHOOK_PORT" >helm.log
held "Helm installs the chart with its definitions"

# In a real cluster cert-manager's cainjector does this.
for sort in mutating validating; do
  kubectl patch "${sort}webhookconfiguration" cert-manager-webhook --type=json \
    -p "[{op: add, path: /webhooks/0/clientConfig/caBundle, value: $ca_bundle}]"
done
eventually object Issuer 'selfSigned: {}'
refused 'spec.secretName: Required value' object Certificate 'issuerRef: {name: mine}'
refused 'admission webhook "webhook.cert-manager.io" denied the request' object Certificate 'secretName: s, issuerRef: {name: mine}'
object Certificate 'secretName: s, issuerRef: {name: mine}, dnsNames: [localhost]'
prints certificate.cert-manager.io/mine kubectl get cert --field-selector spec.issuerRef.name=mine -o name
held "the schema and the webhook refuse invalid certificates, and admit a valid one"

object CertificateRequest "issuerRef: {name: mine}, request: $(openssl req -new -key tls.key -subj /CN=a | base64 -w0)"
prints admin field certificaterequest/mine .spec.username
held "the webhook writes the user into a request"

approve=(kubectl patch certificaterequest mine --subresource=status --type=merge
  -p 'status: {conditions: [{type: Approved, status: "True", reason: Test}]}')
kubectl create role writer --verb=get,patch --resource=certificaterequests,certificaterequests/status
kubectl create rolebinding writer --role=writer --user=worker --serviceaccount=cert-manager:cert-manager
eventually refused 'does not have permissions to set approved' "${approve[@]}" --as=worker
"${approve[@]}" --as=system:serviceaccount:cert-manager:cert-manager
held "the webhook asks the server who may approve"

openapi-check /openapi/v2 /openapi/v3/apis/{cert-manager.io,apps}/v1
held "OpenAPI v2 and v3 say the same in protobuf as in JSON"

helm uninstall cert-manager -n cert-manager
eventually prints '' kubectl get pods -n cert-manager -o name
held "Helm uninstalls it"
