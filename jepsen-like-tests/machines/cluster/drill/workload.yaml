# The workload of the drill. It is applied once for each worker, whose name replaces WORKER.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web-WORKER}
spec:
  selector: {matchLabels: {app: web-WORKER}}
  template:
    metadata: {labels: {app: web-WORKER, steady: "yes"}}
    spec:
      nodeSelector: {kubernetes.io/hostname: WORKER}
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: localhost/drill:1
          imagePullPolicy: Never
          command: [sh, -c, "httpd -p 0.0.0.0:80 -h /etc; trap exit TERM; sleep 99999 & wait"]
---
apiVersion: v1
kind: Service
metadata: {name: web-WORKER}
spec:
  selector: {app: web-WORKER}
  ports: [{port: 80}]
---
# Each request resolves its Service, opens a new connection, and is not retried. Its result is a line in /var/log/drill/SERVICE.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: client}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client, steady: "yes"}}
    spec:
      terminationGracePeriodSeconds: 1
      dnsConfig: {options: [{name: ndots, value: "1"}]}
      volumes: [{name: results, hostPath: {path: /var/log/drill, type: DirectoryOrCreate}}]
      containers:
        - name: client
          image: localhost/drill:1
          imagePullPolicy: Never
          volumeMounts: [{name: results, mountPath: /results}]
          command:
            - sh
            - -c
            - |
              repeat() {
                service=$1 pause=$2 && shift 2
                while sleep $pause; do
                  if error=$("$@" 2>&1 >/dev/null); then echo ok; else echo "lost at $(date +%T): $error"; fi
                done >>/results/$service
              }
              read_api() {
                cd /var/run/secrets/kubernetes.io/serviceaccount &&
                  curl -fsS --max-time 5 --cacert ca.crt --oauth2-bearer "$(cat token)" \
                    https://$KUBERNETES_SERVICE_HOST/api/v1/namespaces/default/services/kubernetes
              }
              for web in web-w1 web-w2; do repeat $web 0.1 timeout 5 wget -qO- $web.default.svc.cluster.local/hostname & done
              repeat kubernetes 0.5 read_api &
              trap exit TERM
              wait
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: client}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: default, namespace: default}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: rolling}
spec:
  replicas: 2
  selector: {matchLabels: {app: rolling}}
  template:
    metadata: {labels: {app: rolling}}
    spec:
      terminationGracePeriodSeconds: 1
      tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 1}]
      containers:
        - name: main
          image: localhost/drill:1
          imagePullPolicy: Never
          command: [sh, -c, "trap exit TERM; sleep 99999 & wait"]
