# The objects for the comparison of /metrics/resources. The pod `waiting` must be the last by name.
- {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: heavy}, handler: heavy, overhead: {podFixed: {cpu: 250m, memory: 1Mi}}}
- {apiVersion: v1, kind: Pod, metadata: {name: empty}, spec: {nodeName: a, containers: [{name: c, image: i, resources: {requests: {cpu: "0"}}}]}}
- apiVersion: v1
  kind: Pod
  metadata: {name: failed}
  spec: {nodeName: a, containers: [{name: c, image: i, resources: {limits: {cpu: "1"}}}]}
  status: {phase: Failed}
- apiVersion: v1
  kind: Pod
  metadata: {name: failed-without-node}
  spec: {schedulerName: other, containers: [{name: c, image: i, resources: {limits: {cpu: "1"}}}]}
  status: {phase: Failed}
- apiVersion: v1
  kind: Pod
  metadata: {name: overhead}
  spec: {nodeName: a, runtimeClassName: heavy, containers: [{name: c, image: i, resources: {limits: {cpu: "1"}}}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: pod-level}
  spec: {nodeName: a, resources: {requests: {cpu: "2"}, limits: {cpu: "3"}}, containers: [{name: c, image: i, resources: {limits: {cpu: "1", memory: 1Gi}}}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: resizing}
  spec: {nodeName: a, containers: [{name: c, image: i, resources: {requests: {cpu: "1"}}}]}
  status: {containerStatuses: [{name: c, allocatedResources: {cpu: "2"}, resources: {requests: {cpu: "2"}}}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: sidecar}
  spec:
    nodeName: b
    priorityClassName: system-node-critical
    initContainers:
    - {name: s, image: i, restartPolicy: Always, resources: {limits: {cpu: 500m, memory: 1Gi}}}
    - {name: i, image: i, resources: {requests: {cpu: "2"}, limits: {cpu: "4"}}}
    containers: [{name: c, image: i, resources: {limits: {cpu: "1", memory: 1Gi}}}]
- apiVersion: v1
  kind: Pod
  metadata: {name: waiting}
  spec: {containers: [{name: c, image: i, resources: {limits: {memory: 1G, ephemeral-storage: 1Gi, hugepages-2Mi: 4Mi, a.test/gpu: "2"}}}]}
