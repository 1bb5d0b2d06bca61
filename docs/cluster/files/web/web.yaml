# A web server that answers with a greeting and the name of its pod.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  strategy: {rollingUpdate: {maxUnavailable: 0}}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      topologySpreadConstraints:
      - topologyKey: kubernetes.io/hostname
        maxSkew: 1
        whenUnsatisfiable: DoNotSchedule
        nodeTaintsPolicy: Honor
        labelSelector: {matchLabels: {app: web}}
        matchLabelKeys: [pod-template-hash]
      tolerations:
      - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 5}
      containers:
      - name: web
        image: localhost/busybox:1
        envFrom: [{configMapRef: {name: web}}]
        command:
        - sh
        - -c
        - |
          mkdir -p /www/next
          echo "$GREETING from $HOSTNAME" | tee /www/index.html /www/next/index.html
          trap exit TERM
          httpd -f -p 8080 -h /www & wait
        readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
        lifecycle: {preStop: {sleep: {seconds: 10}}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
