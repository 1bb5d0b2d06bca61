apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}
spec:
  selector:
    matchLabels:
      app: {{ .Release.Name }}
  template:
    metadata:
      labels:
        app: {{ .Release.Name }}
    spec:
      containers:
      - name: web
        image: {{ .Values.image }}
        env:
        - name: GREETING
          value: {{ quote .Values.greeting }}
        command: [sh, -c, 'echo "$GREETING" > /tmp/index.html; trap exit TERM; httpd -f -h /tmp & wait']
        readinessProbe: {httpGet: {port: 80}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  type: LoadBalancer
  selector:
    app: {{ .Release.Name }}
  ports: [{port: 80}]
