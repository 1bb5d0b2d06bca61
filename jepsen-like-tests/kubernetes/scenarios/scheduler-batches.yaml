# A configuration without extenders and default spread constraints. Only then does kube-scheduler reuse the scores of a pod for the next.
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
clientConnection: {kubeconfig: "$KUBECONFIG", qps: 2000, burst: 4000}
profiles:
- schedulerName: default-scheduler
- schedulerName: batches
  pluginConfig:
  - {name: PodTopologySpread, args: {defaultingType: List}}
- schedulerName: packed-batches
  pluginConfig:
  - {name: PodTopologySpread, args: {defaultingType: List}}
  - {name: InterPodAffinity, args: {ignorePreferredTermsOfExistingPods: true}}
  - {name: NodeResourcesFit, args: {scoringStrategy: {type: MostAllocated}}}
- schedulerName: unscored
  plugins:
    preScore: {disabled: [{name: "*"}]}
    score: {disabled: [{name: "*"}]}
