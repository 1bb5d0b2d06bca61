# The server of injector.go.
apiVersion: apps/v1
kind: Deployment
metadata: {name: injector}
spec:
  selector: {matchLabels: {app: injector}}
  template:
    metadata: {labels: {app: injector}}
    spec:
      volumes: [{name: tls, secret: {secretName: injector}}]
      containers:
      - name: injector
        image: localhost/injector:1
        volumeMounts: [{name: tls, mountPath: /tls}]
        readinessProbe: {tcpSocket: {port: 8443}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata: {name: injector}
spec:
  selector: {app: injector}
  ports: [{port: 443, targetPort: 8443}]
