---
# Stored objects, and what they have at some JSON pointers when they are served.
cases:
  - stored:
      apiVersion: apiextensions.k8s.io/v1beta1
      kind: CustomResourceDefinition
      spec:
        version: v1
        names: {plural: tabs, kind: Tab}
        validation: {openAPIV3Schema: {type: object}}
        subresources: {status: {}}
        additionalPrinterColumns: [{name: Size, type: integer, JSONPath: .size}]
        selectableFields: [{jsonPath: .size}]
        conversion:
          strategy: Webhook
          webhookClientConfig: {service: {namespace: a, name: b}}
    served:
      /spec/versions:
        - name: v1
          served: true
          storage: true
          schema: {openAPIV3Schema: {type: object}}
          subresources: {status: {}}
          additionalPrinterColumns:
            - {name: Size, type: integer, jsonPath: .size}
          selectableFields: [{jsonPath: .size}]
      /spec/conversion/webhook:
        clientConfig: {service: {namespace: a, name: b, port: 443}}
        conversionReviewVersions: [v1beta1]
      /spec/preserveUnknownFields: true
      /spec/scope: Namespaced
      /spec/names/listKind: TabList
      /status/storedVersions: [v1]
  - stored:
      apiVersion: apiextensions.k8s.io/v1beta1
      kind: CustomResourceDefinition
      spec:
        version: v1
        preserveUnknownFields: false
        versions:
          - name: v1
            schema: {openAPIV3Schema: {title: one}}
          - name: v2
            additionalPrinterColumns: [{name: A, type: string, JSONPath: .a}]
    served:
      /spec/versions/0/schema/openAPIV3Schema/title: one
      /spec/versions/1/additionalPrinterColumns/0/jsonPath: .a
      /spec/conversion: {strategy: None}
      /spec/preserveUnknownFields: null
  - stored:
      apiVersion: extensions/v1beta1
      kind: Deployment
      spec:
        rollbackTo: {revision: 3}
        template: {metadata: {labels: {app: a}}}
    served:
      /metadata/labels: {app: a}
      /metadata/annotations: {deprecated.deployment.rollback.to: "3"}
      /spec/selector: {matchLabels: {app: a}}
      /spec/strategy/rollingUpdate: {maxSurge: 1, maxUnavailable: 1}
      /spec/revisionHistoryLimit: 2147483647
      /spec/template/spec/restartPolicy: Always
  - stored: {apiVersion: apps/v1beta1, kind: Deployment}
    served: {/spec/revisionHistoryLimit: 2, /spec/progressDeadlineSeconds: 600}
  - stored: {apiVersion: apps/v1beta1, kind: StatefulSet}
    served: {/spec/updateStrategy: {type: OnDelete}}
  - stored:
      apiVersion: extensions/v1beta1
      kind: DaemonSet
      spec: {templateGeneration: 4}
    served:
      /metadata/annotations: {deprecated.daemonset.template.generation: "4"}
      /spec/updateStrategy: {type: OnDelete}
  - stored:
      apiVersion: networking.k8s.io/v1beta1
      kind: Ingress
      spec:
        backend: {serviceName: a, servicePort: 80}
        rules: [{http: {paths: [{backend: {serviceName: b, servicePort: w}}]}}]
    served:
      /spec/defaultBackend: {service: {name: a, port: {number: 80}}}
      /spec/rules/0/http/paths/0:
        pathType: ImplementationSpecific
        backend: {service: {name: b, port: {name: w}}}
  - stored:
      apiVersion: resource.k8s.io/v1beta1
      kind: ResourceClaimTemplate
      spec:
        spec:
          devices:
            requests:
              - {name: a, deviceClassName: gpu, adminAccess: false}
              - {name: b, firstAvailable: [{name: c, deviceClassName: gpu}]}
    served:
      /spec/spec/devices/requests/0/exactly:
        deviceClassName: gpu
        allocationMode: ExactCount
        count: 1
        adminAccess: false
      /spec/spec/devices/requests/1/exactly: null
  - stored:
      apiVersion: resource.k8s.io/v1beta1
      kind: ResourceSlice
      spec: {nodeName: a, devices: [{name: b, basic: {bindsToNode: true}}]}
    served:
      /spec/devices: [{name: b, bindsToNode: true}]
      /spec/allNodes: null
  - stored:
      apiVersion: discovery.k8s.io/v1beta1
      kind: EndpointSlice
      endpoints:
        - nodeName: a
          topology:
            kubernetes.io/hostname: a
            topology.kubernetes.io/zone: b
            rack: c
    served: {/endpoints/0/zone: b, /endpoints/0/deprecatedTopology: {rack: c}}
  - stored:
      apiVersion: policy/v1beta1
      kind: PodDisruptionBudget
      spec: {selector: {}}
    served: {/spec/selector/matchExpressions/0/operator: Exists}
  - stored:
      apiVersion: policy/v1beta1
      kind: PodDisruptionBudget
      spec:
        selector:
          matchExpressions:
            - key: pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match
              operator: DoesNotExist
    served: {/spec/selector: {}}
  - stored:
      apiVersion: rbac.authorization.k8s.io/v1alpha1
      kind: RoleBinding
      subjects: [{kind: User, name: "*"}, {kind: ServiceAccount, name: a}]
    served:
      /subjects/0/name: system:authenticated
      /subjects/0/apiGroup: rbac.authorization.k8s.io
      /subjects/1: {kind: ServiceAccount, name: a}
  - stored:
      apiVersion: admissionregistration.k8s.io/v1beta1
      kind: ValidatingWebhookConfiguration
      webhooks: [{name: a}]
    served: {/webhooks/0/failurePolicy: Ignore, /webhooks/0/timeoutSeconds: 30}
  - stored:
      apiVersion: flowcontrol.apiserver.k8s.io/v1beta2
      kind: PriorityLevelConfiguration
      spec: {limited: {assuredConcurrencyShares: 5}}
    served: {/spec/limited/nominalConcurrencyShares: 5}
  - stored:
      apiVersion: flowcontrol.apiserver.k8s.io/v1beta3
      kind: PriorityLevelConfiguration
      spec: {limited: {}}
    served: {/spec/limited/nominalConcurrencyShares: 30}
  - stored:
      apiVersion: flowcontrol.apiserver.k8s.io/v1beta3
      kind: PriorityLevelConfiguration
      metadata:
        annotations:
          flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares: ""
      spec: {limited: {}}
    served:
      /spec/limited/nominalConcurrencyShares: 0
      /metadata/annotations: null
  - stored:
      apiVersion: autoscaling/v1
      kind: HorizontalPodAutoscaler
      metadata:
        annotations:
          autoscaling.alpha.kubernetes.io/conditions: '[{"type":"AbleToScale"}]'
      spec: {targetCPUUtilizationPercentage: 50}
    served:
      /spec/metrics/0/resource/target/averageUtilization: 50
      /status/conditions/0/type: AbleToScale
      /metadata/annotations: null
  - stored:
      apiVersion: node.k8s.io/v1alpha1
      kind: RuntimeClass
      spec: {runtimeHandler: runc}
    served: {/handler: runc}
  - stored:
      apiVersion: events.k8s.io/v1beta1
      kind: Event
      note: hello
      deprecatedCount: 2
    served: {/message: hello, /count: 2}
  - stored:
      apiVersion: certificates.k8s.io/v1beta1
      kind: CertificateSigningRequest
      status: {conditions: [{type: Approved}]}
    served:
      /spec/signerName: kubernetes.io/legacy-unknown
      /status/conditions/0/status: "True"
  - stored: {apiVersion: v1, kind: Service, spec: {clusterIP: 10.0.0.7}}
    served:
      /spec/clusterIPs: [10.0.0.7]
      /spec/ipFamilies: [IPv4]
      /spec/ipFamilyPolicy: SingleStack
      /spec/internalTrafficPolicy: Cluster
  - stored:
      apiVersion: v1
      kind: PersistentVolumeClaim
      spec: {dataSource: {kind: PersistentVolumeClaim, name: b}}
    served: {/spec/dataSourceRef/name: b, /spec/volumeMode: Filesystem}
