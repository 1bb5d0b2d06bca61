# Helm 4 with its defaults, on the chart that `helm create` writes.
. "$(dirname "$0")/../steps.sh"

helm create web
# Simulated nodes run no wget. They play a shell that exits with a code.
sed -i -e "s/command: .*/command: [sh, -c, 'exit {{ .Values.testExit | default 0 }}']/" -e '/args: /d' \
  web/templates/tests/test-connection.yaml
mkdir web/crds
cp "$here/greetings.yaml" web/crds
cat >web/templates/greeting.yaml <<'END'
apiVersion: proofs.test/v1
kind: Greeting
metadata: {name: web}
spec: {text: "we are {{ .Values.replicaCount }}"}
END

helm install web ./web
eventually prints 1 field deployment/web .status.readyReplicas
prints Apply field deployment/web '.metadata.managedFields[?(@.manager=="helm")].operation'
prints 'we are 1' field greeting/web .spec.text
held "install applies on the server, also a definition and its object"

helm upgrade web ./web --wait --set replicaCount=3,podLabels.new=label,ingress.enabled=true,testExit=1
prints 3 field deployment/web .status.updatedReplicas
kubectl get ingress web
held "upgrade changes and adds objects, and waits for them"

refused Failed helm test web
held "a test that fails is reported"

helm rollback web 1
prints '' field deployment/web .spec.template.metadata.labels.new
prints 'we are 1' field greeting/web .spec.text
refused NotFound kubectl get ingress web
held "rollback removes the new fields and objects"

helm test web
prints Succeeded field pod/web-test-connection .status.phase
held "a test passes"

kubectl scale deployment web --replicas=2
refused 'conflict with "kubectl" with subresource "scale"' helm upgrade web ./web
helm upgrade web ./web --force-conflicts
prints 1 field deployment/web .spec.replicas
held "upgrade takes a field of somebody else only by force"

helm uninstall web
# Helm leaves the pods of tests.
eventually prints pod/web-test-connection kubectl get deployments,replicasets,pods,greetings,secrets -o name
held "uninstall removes the release"
