# The configuration of both schedulers. The extenders are in ../src/controllers/extender.rs.
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
clientConnection: {kubeconfig: "$KUBECONFIG", qps: 2000, burst: 4000}
profiles:
- schedulerName: default-scheduler
- schedulerName: packer
  pluginConfig:
  - {name: NodeResourcesFit, args: {scoringStrategy: {type: MostAllocated}}}
- schedulerName: half-full
  pluginConfig:
  - name: NodeResourcesFit
    args:
      scoringStrategy:
        type: RequestedToCapacityRatio
        resources: [{name: cpu, weight: 1}]
        requestedToCapacityRatio: {shape: [{utilization: 0, score: 0}, {utilization: 50, score: 10}, {utilization: 100, score: 0}]}
- schedulerName: fenced
  plugins:
    multiPoint: {disabled: [{name: TaintToleration}, {name: DefaultPreemption}]}
  pluginConfig:
  - name: NodeAffinity
    args: {addedAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: fence, operator: Exists}]}]}}}
- schedulerName: device-packer
  pluginConfig:
  - {name: NodeResourcesFit, args: {scoringStrategy: {type: MostAllocated, resources: [{name: a.test/gpu, weight: 1}]}}}
  - {name: DynamicResources, args: {bindingTimeout: 8s}}
- schedulerName: device-balancer
  plugins:
    score: {disabled: [{name: NodeResourcesFit}]}
  pluginConfig:
  - {name: NodeResourcesBalancedAllocation, args: {resources: [{name: cpu, weight: 1}, {name: a.test/gpu, weight: 1}]}}
extenders:
- urlPrefix: http://$EXTENDER/seats
  filterVerb: filter
  nodeCacheCapable: true
  ignorable: true
  managedResources: [{name: a.test/spare, ignoredByScheduler: true}]
- urlPrefix: http://$EXTENDER/licences
  filterVerb: filter
  prioritizeVerb: prioritize
  preemptVerb: preempt
  weight: 5
  managedResources: [{name: a.test/licence, ignoredByScheduler: true}]
- urlPrefix: http://$EXTENDER/seats
  filterVerb: filter
  bindVerb: bind
  nodeCacheCapable: true
  managedResources: [{name: a.test/seat, ignoredByScheduler: true}]
- urlPrefix: http://$EXTENDER/broken
  filterVerb: filter
  ignorable: true
  managedResources: [{name: a.test/extra, ignoredByScheduler: true}]
