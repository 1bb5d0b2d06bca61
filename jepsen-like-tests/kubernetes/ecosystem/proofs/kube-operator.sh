# An operator made with the crate kube, and the controllers that must know its objects.
. "$(dirname "$0")/../steps.sh"

define_greetings
start kube-operator
check_operator

kubectl create quota few --hard=count/greetings.proofs.test=1
eventually prints 0 field quota/few '.status.used.*'
greet v1 one 'text: hi'
refused 'exceeded quota: few' greet v1 two 'text: hi'
held "a quota limits custom objects"

kubectl create configmap owner
owner="{apiVersion: v1, kind: ConfigMap, name: owner, uid: $(field configmap/owner .metadata.uid)}"
kubectl patch greeting one --type=merge -p "metadata: {ownerReferences: [$owner]}"
kubectl delete configmap owner
eventually refused NotFound kubectl get greeting one
eventually greet v1 two 'text: hi'
held "a custom object is collected with its owner, and frees its quota"

eventually kubectl get configmap two
kubectl delete crd greetings.proofs.test --timeout=120s
eventually refused NotFound kubectl get configmap two
held "a definition is deleted with its objects and what they own"
