# Traefik as the default ingress controller. Its API listens only inside its pod.
apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik, namespace: default}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: traefik}
rules:
- {apiGroups: [""], resources: [services, secrets, nodes], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses, ingressclasses], verbs: [get, list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: traefik}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: traefik}
subjects: [{kind: ServiceAccount, name: traefik, namespace: default}]
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: traefik, annotations: {ingressclass.kubernetes.io/is-default-class: "true"}}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: traefik}
data:
  traefik.yaml: |
    global: {checkNewVersion: false, sendAnonymousUsage: false}
    log: {level: WARN, noColor: true}
    api: {insecure: true}
    ping: {entryPoint: web}
    entryPoints:
      web: {address: ":8000"}
      traefik: {address: "127.0.0.1:8080"}
    serversTransport:
      forwardingTimeouts: {dialTimeout: 500ms, responseHeaderTimeout: 10s}
    providers:
      kubernetesIngress: {ingressEndpoint: {publishedService: default/traefik}}
      file: {filename: /etc/traefik/middlewares.yaml}
  middlewares.yaml: |
    http:
      middlewares:
        retry: {retry: {attempts: 30, status: ["502-504"]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: traefik}
spec:
  selector: {matchLabels: {app: traefik}}
  template:
    metadata: {labels: {app: traefik}}
    spec:
      serviceAccountName: traefik
      securityContext: {runAsUser: 65534}
      volumes: [{name: config, configMap: {name: traefik}}]
      containers:
      - name: traefik
        image: localhost/traefik:1
        resources: {requests: {cpu: 200m}}
        volumeMounts: [{name: config, mountPath: /etc/traefik}]
        readinessProbe: {httpGet: {path: /ping, port: 8000}, periodSeconds: 2, timeoutSeconds: 5}
---
apiVersion: v1
kind: Service
metadata: {name: traefik}
spec:
  selector: {app: traefik}
  type: LoadBalancer
  ports: [{port: 80, targetPort: 8000}]
