# The definitions of the Gateway API, with the project's own valid and invalid examples.
. "$(dirname "$0")/../steps.sh"
project=$ECOSYSTEM/gateway-api

kubectl apply -f "$project/config/crd/standard"
# The project's admission policy has atomic fields with defaults, which differ from what the client applied.
refused .spec.matchConstraints kubectl apply --server-side -f "$project/config/crd/standard"
kubectl apply --server-side --force-conflicts -f "$project/config/crd/standard"
eventually kubectl wait --for=condition=Established crd --all
held "the definitions are applied by the client, then by the server"

kubectl apply --server-side --recursive -f "$project/examples/standard" >examples.log
held "$(wc -l <examples.log) valid examples are accepted"

invalid=("$project"/hack/invalid-examples/standard/*/*.yaml)
for file in "${invalid[@]}"; do
  refused 'is invalid' kubectl create --validate=false --dry-run=server -f "$file"
done
held "${#invalid[@]} invalid examples are refused"

kubectl explain httproute.spec.rules | grep backendRefs
openapi-check /openapi/v3/apis/gateway.networking.k8s.io/v1
held "OpenAPI describes them"

kubectl delete -f "$project/config/crd/standard" --timeout=120s
eventually refused NotFound kubectl get --raw /apis/gateway.networking.k8s.io
held "the definitions are deleted with their objects"
