//! The values of the label `name` in the `workqueue_*` metrics.

/// Returns kube-controller-manager's name for the queue of a controller, given the controller's
/// name in the log. A queue that Kubernetes lacks keeps the name in the log.
pub(super) fn queue_name(controller: &'static str) -> &'static str {
    match controller {
        "autoscaler" => "horizontalpodautoscaler",
        "bootstrap-signer" => "bootstrap_signer_queue",
        "clusterrole-aggregation" => "ClusterRoleAggregator",
        "clustertrustbundle-publisher" => "ca_cert_publisher_cluster_trust_bundles",
        "csrapproving" | "csrsigning" => "certificate",
        "endpoints" => "endpoint",
        "endpointslice" => "endpoint_slice",
        "endpointslice-mirroring" => "endpoint_slice_mirroring",
        "ephemeral-volume" => "ephemeral_volume",
        "garbage-collector" => "garbage_collector_attempt_to_delete",
        "job-orphans" => "job_orphan_pod",
        "node-lifecycle-controller" => "node_lifecycle_controller",
        "persistentvolume-expander" => "volume_expand",
        "persistentvolume-protection" => "pvprotection",
        "persistentvolumeclaim-protection" => "pvcprotection",
        "replication" => "replicationmanager",
        "resourceclaim-controller" => "resource_claim",
        "resourcequota" => "resourcequota_primary",
        "root-ca-publisher" => "root_ca_cert_publisher",
        "service-cidr" => "ipaddresses",
        "serviceaccount-token" => "serviceaccount_tokens_service",
        "stale-pod-disruption" => "stale_pod_disruption",
        "taint-eviction-controller" => "noexec_taint_pod",
        "token-cleaner" => "token_cleaner",
        "ttl" => "ttlcontroller",
        "ttl-after-finished" => "ttl_jobs_to_delete",
        "volumeattributesclass-protection" => "vacprotection",
        same => same,
    }
}
