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
- schedulerName: zoned
  pluginConfig:
  - name: PodTopologySpread
    args:
      defaultingType: List
      defaultConstraints:
      - {topologyKey: zone, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}
      - {topologyKey: rack, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}
  - {name: InterPodAffinity, args: {ignorePreferredTermsOfExistingPods: true}}
  - {name: NodeResourcesFit, args: {ignoredResourceGroups: [free.test]}}
- schedulerName: reordered
  plugins:
    multiPoint: {enabled: [{name: ImageLocality, weight: 50}]}
    preFilter: {disabled: [{name: NodeAffinity}]}
    filter: {enabled: [{name: NodeResourcesFit}, {name: NodePorts}]}
    preScore: {disabled: [{name: NodeAffinity}, {name: NodeResourcesFit}, {name: NodeResourcesBalancedAllocation}]}
    score: {enabled: [{name: NodeAffinity, weight: 9}]}
  pluginConfig:
  - name: NodeAffinity
    args: {addedAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: liked, operator: Exists}]}}]}}
- schedulerName: unfiltered
  plugins:
    filter: {disabled: [{name: "*"}]}
    postFilter: {disabled: [{name: "*"}]}
- schedulerName: disk-balancer
  plugins:
    score: {disabled: [{name: "*"}], enabled: [{name: NodeResourcesBalancedAllocation}]}
  pluginConfig:
  - {name: NodeResourcesBalancedAllocation, args: {resources: [{name: cpu}, {name: memory}, {name: ephemeral-storage}, {name: a.test/card}]}}
- schedulerName: card-curve
  plugins:
    score: {disabled: [{name: "*"}], enabled: [{name: NodeResourcesFit}]}
  pluginConfig:
  - name: NodeResourcesFit
    args:
      scoringStrategy:
        type: RequestedToCapacityRatio
        resources: [{name: a.test/card, weight: 3}, {name: ephemeral-storage}]
        requestedToCapacityRatio: {shape: [{utilization: 20, score: 2}, {utilization: 60, score: 8}]}
- schedulerName: no-binder
  plugins:
    multiPoint: {disabled: [{name: VolumeBinding}]}
- schedulerName: impatient
  pluginConfig:
  - {name: DynamicResources, args: {filterTimeout: 50ms}}
- {schedulerName: most-nodes, percentageOfNodesToScore: 95}
- schedulerName: peaceful
  plugins:
    postFilter: {disabled: [{name: "*"}]}
extenders:
- urlPrefix: http://$EXTENDER/silent
  filterVerb: filter
  httpTimeout: 4s
  ignorable: true
  managedResources: [{name: a.test/silence, ignoredByScheduler: true}]
- urlPrefix: http://$EXTENDER/counter
  filterVerb: filter
  nodeCacheCapable: true
  managedResources: [{name: a.test/count, ignoredByScheduler: true}]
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
- urlPrefix: http://$EXTENDER/scripted
  filterVerb: filter
  prioritizeVerb: prioritize
  preemptVerb: preempt
  weight: 5
  nodeCacheCapable: true
  managedResources: [{name: a.test/script, ignoredByScheduler: true}]
- urlPrefix: http://$EXTENDER/scripted
  preemptVerb: preempt
  nodeCacheCapable: true
  ignorable: true
  managedResources: [{name: a.test/advice, ignoredByScheduler: true}]
