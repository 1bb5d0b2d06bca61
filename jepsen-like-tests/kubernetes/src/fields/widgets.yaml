# A custom resource with a field of every type. Its rules and columns compute with the values.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - name: v1
    served: true
    storage: true
    subresources:
      status: {}
      scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas, labelSelectorPath: .status.selector}
    selectableFields: [{jsonPath: .spec.text}, {jsonPath: .spec.count}]
    additionalPrinterColumns:
    - {name: Count, type: integer, jsonPath: .spec.count}
    - {name: Ratio, type: number, jsonPath: .spec.ratio}
    - {name: Time, type: date, jsonPath: .spec.time}
    - {name: Text, type: string, jsonPath: .spec.text}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              replicas: {type: integer, format: int32}
              count: {type: integer, format: int64, multipleOf: 1, x-kubernetes-validations: [{rule: "self * 2 != 1 || true"}]}
              ratio: {type: number, x-kubernetes-validations: [{rule: "int(self) != 7 || true"}]}
              enabled: {type: boolean}
              text: {type: string, pattern: "^[^~]*$"}
              data: {type: string, format: byte}
              time: {type: string, format: date-time, x-kubernetes-validations: [{rule: "(self + duration('48h')).getFullYear() != 7 || true"}]}
              timeout: {type: string, format: duration, x-kubernetes-validations: [{rule: "self + self != duration('7s') || true"}]}
              size: {type: string, maxLength: 2000, x-kubernetes-validations: [{rule: "quantity(self).add(1).isInteger() || true"}]}
              port: {x-kubernetes-int-or-string: true}
              words: {type: array, items: {type: string, pattern: "^[^!]*$"}}
              tags: {type: array, x-kubernetes-list-type: set, items: {type: string, pattern: "^[^!]*$"}}
              parts:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name]
                items: {type: object, required: [name], properties: {name: {type: string, pattern: "^[^!]*$"}, weight: {type: integer, default: 1}}}
              options: {type: object, additionalProperties: {type: string, pattern: "^[^!]*$"}}
              extra: {type: object, x-kubernetes-preserve-unknown-fields: true}
          status:
            type: object
            properties:
              replicas: {type: integer}
              selector: {type: string}
