//! The table of all controllers. Each controller gets the informers that it needs from its
//! [`Context`].

use controller_runtime::context::Context;
use futures::future::BoxFuture;

use crate::start::options::Options;
use crate::{
    access, admission, apps, autoscaling, batch, core, migration, network, node, policy, resource,
    storage,
};

/// An entry of [`CONTROLLERS`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Controller {
    /// The controller's name on the command line and in the log. It is the name that Kubernetes
    /// uses.
    pub(crate) name: &'static str,
    /// The ServiceAccount in `kube-system` that has the controller's permissions, or `None` if the
    /// controller acts as kube-controller-manager's own user.
    pub(crate) account: Option<&'static str>,
    /// Runs the controller until the context shuts down.
    pub(crate) run: fn(Context, &Options) -> BoxFuture<'static, ()>,
}

impl Controller {
    const fn account(self, account: &'static str) -> Self {
        Self { account: Some(account), ..self }
    }

    const fn without_account(self) -> Self {
        Self { account: None, ..self }
    }
}

/// Builds the table entry of a controller whose ServiceAccount has the controller's name. The names
/// in parentheses are the fields of [`Options`] that the controller receives after its context.
macro_rules! entry {
    ($name:literal, $($run:ident)::+ $(($($field:ident),+))?) => {
        Controller {
            name: $name,
            account: Some($name),
            run: |context, _options| {
                Box::pin($($run)::+(context $($(, Clone::clone(&_options.$field))+)?))
            },
        }
    };
}

/// All controllers, in the order of their folders.
pub(crate) static CONTROLLERS: &[Controller] = &[
    entry!("serviceaccount-token-controller", access::account_tokens::run(token_key, root_ca_pem))
        .without_account(),
    entry!("bootstrap-signer-controller", access::bootstrap_tokens::run_signer)
        .account("bootstrap-signer"),
    entry!("token-cleaner-controller", access::bootstrap_tokens::run_cleaner)
        .account("token-cleaner"),
    entry!("certificatesigningrequest-approving-controller", access::certificates::approving::run)
        .account("certificate-controller"),
    entry!("certificatesigningrequest-cleaner-controller", access::certificates::cleaner::run)
        .account("certificate-controller"),
    entry!("podcertificaterequest-cleaner-controller", access::certificates::pod_requests::run)
        .account("podcertificaterequestcleaner"),
    entry!(
        "certificatesigningrequest-signing-controller",
        access::certificates::signing::run(signers)
    )
    .account("certificate-controller"),
    entry!(
        "kube-apiserver-serving-clustertrustbundle-publisher-controller",
        access::certificates::trust_bundle::run(root_ca_pem)
    )
    .account("kube-apiserver-serving-clustertrustbundle-publisher"),
    entry!("clusterrole-aggregation-controller", access::cluster_roles::run),
    entry!(
        "legacy-serviceaccount-token-cleaner-controller",
        access::legacy_tokens::run(legacy_token_period)
    )
    .account("legacy-service-account-token-cleaner"),
    entry!(
        "root-ca-certificate-publisher-controller",
        access::service_accounts::run_root_ca(root_ca_pem)
    )
    .account("root-ca-cert-publisher"),
    entry!("serviceaccount-controller", access::service_accounts::run)
        .account("service-account-controller"),
    entry!("validatingadmissionpolicy-status-controller", admission::run),
    entry!("daemonset-controller", apps::daemonset::run).account("daemon-set-controller"),
    entry!("deployment-controller", apps::deployment::run),
    entry!("replicaset-controller", apps::replicaset::run),
    entry!("replicationcontroller-controller", apps::replicaset::run_replication_controllers)
        .account("replication-controller"),
    entry!("statefulset-controller", apps::statefulset::run),
    entry!("horizontal-pod-autoscaler-controller", autoscaling::run(autoscaler))
        .account("horizontal-pod-autoscaler"),
    entry!("cronjob-controller", batch::cronjob::run),
    entry!("job-controller", batch::job::run),
    entry!("ttl-after-finished-controller", batch::ttl_after_finished::run),
    entry!("garbage-collector-controller", core::garbage::run).account("generic-garbage-collector"),
    entry!("namespace-controller", core::namespace::run),
    entry!("pod-garbage-collector-controller", core::pod_collector::run(finished_pods_max))
        .account("pod-garbage-collector"),
    entry!("resourcequota-controller", core::quota::run(quota_period)),
    entry!("storage-version-migrator-controller", migration::run),
    entry!(
        "endpointslice-controller",
        network::endpoints::run(controllers, workers_by_controller, endpoints)
    ),
    entry!("endpoints-controller", network::endpoints::run_legacy(controllers, endpoints))
        .account("endpoint-controller"),
    entry!("service-lb-controller", network::load_balancers::run(load_balancer_ranges))
        .account("service-controller"),
    entry!("endpointslice-mirroring-controller", network::mirroring::run(endpoints))
        .account("endpointslicemirroring-controller"),
    entry!("service-cidr-controller", network::service_ranges::run)
        .account("service-cidrs-controller"),
    entry!("node-lifecycle-controller", node::lifecycle::run(node_lifecycle))
        .account("node-controller"),
    entry!("node-ipam-controller", node::ranges::run(node_ranges)).account("node-controller"),
    entry!("taint-eviction-controller", node::taint_eviction::run).account("node-controller"),
    entry!("ttl-controller", node::ttl::run),
    entry!("disruption-controller", policy::disruption::run),
    entry!("resourceclaim-controller", resource::claim_controller::run)
        .account("resource-claim-controller"),
    entry!("device-taint-eviction-controller", resource::taint_eviction::run),
    entry!("scheduler", scheduler::run(scheduler)).account("engram-scheduler"),
    entry!("simulated-nodes", simulated_nodes::run(sim_nodes)).account("engram-simulated-nodes"),
    entry!("persistentvolume-attach-detach-controller", storage::attachment::run(volumes))
        .account("attachdetach-controller"),
    entry!("persistentvolume-binder-controller", storage::binder::run(volumes))
        .account("persistent-volume-binder"),
    entry!("ephemeral-volume-controller", storage::ephemeral::run),
    entry!("persistentvolume-expander-controller", storage::expander::run)
        .account("expand-controller"),
    entry!("folder-provisioner", storage::folders::run).account("persistent-volume-binder"),
    entry!(
        "volumeattributesclass-protection-controller",
        storage::protection::attributes_classes::run
    ),
    entry!("persistentvolumeclaim-protection-controller", storage::protection::claims::run)
        .account("pvc-protection-controller"),
    entry!("persistentvolume-protection-controller", storage::protection::volumes::run)
        .account("pv-protection-controller"),
];
