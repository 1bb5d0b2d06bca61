# A configuration whose extenders are reached over TLS, and need a client certificate. The files are in the working directory.
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
clientConnection: {kubeconfig: "$KUBECONFIG", qps: 2000, burst: 4000}
profiles:
- schedulerName: default-scheduler
- schedulerName: unscored
  plugins:
    score: {disabled: [{name: "*"}]}
extenders:
- urlPrefix: https://$TLS_EXTENDER/scripted
  prioritizeVerb: prioritize
  weight: 1
  tlsConfig: {caFile: extender-ca.crt, serverName: extender.test, certFile: extender-client.crt, keyFile: extender-client.key}
- urlPrefix: https://$TLS_EXTENDER/licences
  filterVerb: filter
  enableHTTPS: true
  tlsConfig: {certFile: extender-client.crt, keyFile: extender-client.key}
  managedResources: [{name: a.test/unverified, ignoredByScheduler: true}]
- urlPrefix: https://$TLS_EXTENDER/licences
  filterVerb: filter
  bindVerb: bind
  ignorable: true
  enableHTTPS: true
  tlsConfig: {caFile: extender-ca.crt, serverName: other.test, certFile: extender-client.crt, keyFile: extender-client.key}
  managedResources: [{name: a.test/misnamed, ignoredByScheduler: true}]
