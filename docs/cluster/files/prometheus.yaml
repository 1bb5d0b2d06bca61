# Prometheus, Alertmanager, and the node exporter on every node.
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus, namespace: default}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
- {nonResourceURLs: [/metrics], verbs: [get]}
- {apiGroups: [""], resources: [nodes/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: default}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus}
data:
  prometheus.yml: |
    global: {scrape_interval: 5s, evaluation_interval: 5s}
    rule_files: [rules.yml]
    alerting:
      alertmanagers: [{static_configs: [{targets: ["alertmanager:9093"]}]}]
    scrape_configs:
    - job_name: store
      static_configs: [{targets: ["127.0.0.1:2381"]}]
    - job_name: apiserver
      scheme: https
      authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
      tls_config: &ca {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      static_configs: [{targets: [kubernetes.default.svc]}]
    - job_name: nodes
      dns_sd_configs: [{names: [node-exporter], type: A, port: 9100, refresh_interval: 5s}]
    - job_name: kubelets
      scheme: https
      metrics_path: /metrics/resource
      authorization: *token
      tls_config: *ca
      dns_sd_configs: [{names: [node-exporter], type: A, port: 10250, refresh_interval: 5s}]
    - job_name: pods
      dns_sd_configs: [{names: [_metrics._tcp.monitored], refresh_interval: 5s}]
  rules.yml: |
    groups:
    - name: nodes
      rules:
      - {alert: NodeDown, expr: 'up{job="nodes"} == 0', for: 1m}
  alertmanager.yml: |
    route: {receiver: team}
    receivers: [{name: team}]
---
apiVersion: v1
kind: Service
metadata: {name: monitored}
spec:
  selector: {monitored: "true"}
  clusterIP: None
  ports: [{name: metrics, port: 80, targetPort: metrics}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: prometheus}
spec:
  selector: {matchLabels: {app: prometheus}}
  template:
    metadata: {labels: {app: prometheus}}
    spec:
      serviceAccountName: prometheus
      # The store of `engram dev` listens on its machine's loopback.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      volumes: [{name: config, configMap: {name: prometheus}}]
      containers:
      - name: prometheus
        image: localhost/prometheus:1
        command: [prometheus, --web.listen-address=127.0.0.1:9090, --storage.tsdb.path=/tmp/data]
        volumeMounts: [{name: config, mountPath: /etc/prometheus}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: alertmanager}
spec:
  selector: {matchLabels: {app: alertmanager}}
  template:
    metadata: {labels: {app: alertmanager, monitored: "true"}}
    spec:
      volumes: [{name: config, configMap: {name: prometheus}}]
      containers:
      - name: alertmanager
        image: localhost/prometheus:1
        command: [prometheus-alertmanager, --cluster.listen-address=, --storage.path=/tmp/data]
        ports: [{name: metrics, containerPort: 9093}]
        volumeMounts: [{name: config, mountPath: /etc/prometheus}]
---
apiVersion: v1
kind: Service
metadata: {name: alertmanager}
spec:
  selector: {app: alertmanager}
  ports: [{port: 9093}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node-exporter}
spec:
  selector: {matchLabels: {app: node-exporter}}
  template:
    metadata: {labels: {app: node-exporter}}
    spec:
      hostNetwork: true
      containers:
      - name: node-exporter
        image: localhost/node-exporter:1
        args: [--collector.disable-defaults, --collector.cpu, --collector.meminfo, --collector.netdev]
---
apiVersion: v1
kind: Service
metadata: {name: node-exporter}
spec:
  selector: {app: node-exporter}
  clusterIP: None
  # A dead node must stay a target.
  publishNotReadyAddresses: true
  ports: [{port: 9100}]
