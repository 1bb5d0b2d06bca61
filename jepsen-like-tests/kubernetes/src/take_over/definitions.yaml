# A team's namespace and its custom resources. TEAM stands for the team's name.
---
{apiVersion: v1, kind: Namespace, metadata: {name: TEAM}}
---
# With one version, kube-apiserver stores the schema, columns and subresources at the top of the spec.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: pools.TEAM.test}
spec:
  group: TEAM.test
  scope: Namespaced
  names: {plural: pools, kind: Pool}
  versions:
    - name: v1
      served: true
      storage: true
      selectableFields: [{jsonPath: .spec.tier}]
      additionalPrinterColumns:
        - {name: Replicas, type: integer, jsonPath: .spec.replicas}
        - {name: Tier, type: string, jsonPath: .spec.tier}
      subresources:
        status: {}
        scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas, labelSelectorPath: .status.selector}
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              x-kubernetes-validations: [{rule: self.replicas <= 10, message: a pool has at most ten replicas}]
              properties:
                replicas: {type: integer}
                tier: {type: string, default: gold}
                free: {type: object, x-kubernetes-preserve-unknown-fields: true}
            status:
              type: object
              properties: {replicas: {type: integer}, selector: {type: string}}
---
# With versions that differ, it stores them in each version.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: regions.TEAM.test}
spec:
  group: TEAM.test
  scope: Cluster
  names: {plural: regions, kind: Region}
  versions:
    - name: v1
      served: true
      storage: true
      additionalPrinterColumns: [{name: City, type: string, jsonPath: .spec.city}]
      schema:
        openAPIV3Schema:
          type: object
          properties: {spec: {type: object, properties: {city: {type: string}}}}
    - name: v2
      served: true
      storage: false
      subresources: {status: {}}
      schema:
        openAPIV3Schema:
          type: object
          properties: {spec: {type: object, properties: {city: {type: string, maxLength: 20}}}}
