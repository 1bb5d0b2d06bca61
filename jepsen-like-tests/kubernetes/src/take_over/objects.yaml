# The objects of one team. TEAM stands for the team's name.
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: web}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader}
rules: [{apiGroups: [""], resources: [configmaps], verbs: [get, list]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
subjects: [{kind: ServiceAccount, name: web, namespace: TEAM}]
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: web}, data: {page: "<p>Grüße & \u2028</p>", empty: ""}, binaryData: {raw: AP8=}}
---
{apiVersion: v1, kind: Secret, metadata: {name: web}, stringData: {password: open sesame}}
---
{apiVersion: v1, kind: Secret, metadata: {name: fixed}, immutable: true, data: {raw: AP8=}}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {name: web-token, annotations: {kubernetes.io/service-account.name: web}}
---
{apiVersion: v1, kind: ResourceQuota, metadata: {name: team}, spec: {hard: {pods: "50", requests.cpu: "20", requests.memory: 20Gi}}}
---
apiVersion: v1
kind: LimitRange
metadata: {name: team}
spec: {limits: [{type: Container, defaultRequest: {cpu: 50m, memory: 64Mi}}]}
---
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: TEAM}, value: 100}
---
{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: TEAM}, handler: runc}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: {note: "a < b & c"}}
    spec:
      serviceAccountName: web
      priorityClassName: TEAM
      securityContext: {runAsUser: 0, runAsNonRoot: false}
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: web}}}
      volumes: [{name: page, configMap: {name: web}}, {name: scratch, emptyDir: {}}]
      containers:
        - name: main
          image: demo:1
          ports: [{name: http, containerPort: 8080}]
          resources: {requests: {cpu: 0.1, memory: 1024Mi}}
          readinessProbe: {httpGet: {port: http}, periodSeconds: 1}
          volumeMounts: [{name: page, mountPath: /page}]
          env:
            - {name: PASSWORD, valueFrom: {secretKeyRef: {name: web, key: password}}}
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: http}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: web}, spec: {podSelector: {}, ingress: [{}]}}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web}, spec: {minAvailable: 50%, selector: {matchLabels: {app: web}}}}
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: TEAM}, provisioner: kubernetes.io/no-provisioner}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: TEAM}
spec: {storageClassName: TEAM, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], nfs: {server: files.test, path: /TEAM}}
---
{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {clusterIP: None, selector: {app: db}, ports: [{port: 5432}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}, annotations: {note: "a < b & c"}}
    spec: {containers: [{name: main, image: "demo:1", volumeMounts: [{name: data, mountPath: /data}]}]}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: TEAM, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}, annotations: {note: "a < b & c"}}
    spec: {tolerations: [{operator: Exists}], containers: [{name: main, image: "demo:1", resources: {limits: {cpu: 0.5}}}]}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: legacy}
spec:
  template:
    metadata: {labels: {app: legacy}}
    spec: {containers: [{name: main, image: "demo:1"}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: idle}
spec:
  replicas: 0
  selector: {matchLabels: {app: idle}}
  template:
    metadata: {labels: {app: idle}}
    spec: {containers: [{name: main, image: "demo:1"}]}
---
# After its target: an autoscaler that misses it corrects its status only 15 s later.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: idle}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: idle}
  maxReplicas: 3
  metrics: [{type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 1Gi}}}]
  behavior: {scaleDown: {stabilizationWindowSeconds: 60}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: done}
spec:
  completions: 2
  completionMode: Indexed
  template: {spec: {restartPolicy: Never, containers: [{name: main, image: "demo:1", command: ["true"]}]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: running}
spec:
  template: {spec: {restartPolicy: Never, containers: [{name: main, image: "demo:1"}]}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: leap-day}
spec:
  schedule: 0 0 29 2 *
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: "demo:1"}]}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: alone}, spec: {containers: [{name: main, image: "demo:1"}]}}
---
{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: operator}, spec: {holderIdentity: a, renewTime: "2026-01-02T03:04:05.678901Z"}}
---
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: TEAM}, spec: {}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: gpu}
spec: {spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: TEAM}}]}}}
---
{apiVersion: resource.k8s.io/v1, kind: DeviceTaintRule, metadata: {name: TEAM}, spec: {taint: {key: TEAM.test/hot, effect: NoSchedule}}}
---
apiVersion: certificates.k8s.io/v1
kind: ClusterTrustBundle
metadata: {name: TEAM}
spec:
  trustBundle: |
    -----BEGIN CERTIFICATE-----
    MIIBNDCB56ADAgECAhRNLX8hLA/Oxi94/EEhFQw/ClD7KDAFBgMrZXAwDzENMAsG
    A1UEAwwEdGVzdDAgFw0yNjEyMjYxMzIyMDJaGA8yMTI2MTIwMjEzMjIwMlowDzEN
    MAsGA1UEAwwEdGVzdDAqMAUGAytlcAMhAD2CAawqhYZDfDa6oXRFiwhWIyAQPsYd
    z+lc6iKSnOcyo1MwUTAdBgNVHQ4EFgQUwgdbHatljvy02Qkk/xQMyRhIpjMwHwYD
    VR0jBBgwFoAUwgdbHatljvy02Qkk/xQMyRhIpjMwDwYDVR0TAQH/BAUwAwEB/zAF
    BgMrZXADQQApGdeObVivXZEKBiJdRl8124gnKZOMG5SObf/IK1dOxw5vV2Mi7KIr
    Pi3XkxPr1VVEhN3sPRGzQtRchvsqiHIH
    -----END CERTIFICATE-----
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: TEAM}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE], resources: [deployments]}]}
  validations: [{expression: object.spec.replicas < 100}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: TEAM}
spec: {policyName: TEAM, validationActions: [Deny]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: TEAM}
spec:
  reinvocationPolicy: Never
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [podtemplates]}]}
  mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{}"}}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: TEAM}
webhooks:
  - name: check.TEAM.test
    sideEffects: None
    admissionReviewVersions: [v1]
    clientConfig: {service: {namespace: TEAM, name: web}}
    rules: [{apiGroups: [absent.test], apiVersions: [v1], operations: [CREATE], resources: ["*"]}]
---
{apiVersion: TEAM.test/v1, kind: Pool, metadata: {name: main}, spec: {replicas: 2, free: {large: 9007199254740993, half: 0.5, list: [1, a, {}]}}}
---
{apiVersion: TEAM.test/v2, kind: Region, metadata: {name: north}, spec: {city: Tromsø}}
---
{apiVersion: cert-manager.io/v1, kind: ClusterIssuer, metadata: {name: TEAM}, spec: {selfSigned: {}}}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: main}
spec:
  acme: {server: "https://acme.test/directory", privateKeySecretRef: {name: account}, solvers: [{http01: {ingress: {ingressClassName: web}}}]}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: main}
spec: {secretName: tls, issuerRef: {name: main}, dnsNames: [web.TEAM.test], duration: 2160h, privateKey: {algorithm: ECDSA, size: 256}}
---
apiVersion: cert-manager.io/v1
kind: CertificateRequest
metadata: {name: main-1}
spec: {issuerRef: {name: main}, request: AP8=}
---
apiVersion: acme.cert-manager.io/v1
kind: Order
metadata: {name: main-1}
spec: {issuerRef: {name: main}, request: AP8=, dnsNames: [web.TEAM.test]}
---
apiVersion: acme.cert-manager.io/v1
kind: Challenge
metadata: {name: main-1}
spec:
  issuerRef: {name: main}
  type: HTTP-01
  dnsName: web.TEAM.test
  url: https://acme.test/challenge
  authorizationURL: https://acme.test/authorization
  token: token
  key: key
  solver: {http01: {ingress: {}}}
