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
macro_rules! row {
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
    row!("serviceaccount-token-controller", access::account_tokens::run(token_key, root_ca_pem))
        .without_account(),
    row!("bootstrap-signer-controller", access::bootstrap_tokens::run_signer)
        .account("bootstrap-signer"),
    row!("token-cleaner-controller", access::bootstrap_tokens::run_cleaner)
        .account("token-cleaner"),
    row!("certificatesigningrequest-approving-controller", access::certificates::approving::run)
        .account("certificate-controller"),
    row!("certificatesigningrequest-cleaner-controller", access::certificates::cleaner::run)
        .account("certificate-controller"),
    row!("podcertificaterequest-cleaner-controller", access::certificates::pod_requests::run)
        .account("podcertificaterequestcleaner"),
    row!(
        "certificatesigningrequest-signing-controller",
        access::certificates::signing::run(signers)
    )
    .account("certificate-controller"),
    row!(
        "kube-apiserver-serving-clustertrustbundle-publisher-controller",
        access::certificates::trust_bundle::run(root_ca_pem)
    )
    .account("kube-apiserver-serving-clustertrustbundle-publisher"),
    row!("clusterrole-aggregation-controller", access::cluster_roles::run),
    row!(
        "legacy-serviceaccount-token-cleaner-controller",
        access::legacy_tokens::run(legacy_token_period)
    )
    .account("legacy-service-account-token-cleaner"),
    row!(
        "root-ca-certificate-publisher-controller",
        access::service_accounts::run_root_ca(root_ca_pem)
    )
    .account("root-ca-cert-publisher"),
    row!("serviceaccount-controller", access::service_accounts::run)
        .account("service-account-controller"),
    row!("validatingadmissionpolicy-status-controller", admission::run),
    row!("daemonset-controller", apps::daemonset::run).account("daemon-set-controller"),
    row!("deployment-controller", apps::deployment::run),
    row!("replicaset-controller", apps::replicaset::run),
    row!("replicationcontroller-controller", apps::replicaset::run_replication_controllers)
        .account("replication-controller"),
    row!("statefulset-controller", apps::statefulset::run),
    row!("horizontal-pod-autoscaler-controller", autoscaling::run(autoscaler))
        .account("horizontal-pod-autoscaler"),
    row!("cronjob-controller", batch::cronjob::run),
    row!("job-controller", batch::job::run),
    row!("ttl-after-finished-controller", batch::ttl_after_finished::run),
    row!("garbage-collector-controller", core::garbage::run).account("generic-garbage-collector"),
    row!("namespace-controller", core::namespace::run),
    row!("pod-garbage-collector-controller", core::pod_collector::run(finished_pods_max))
        .account("pod-garbage-collector"),
    row!("resourcequota-controller", core::quota::run),
    row!("storage-version-migrator-controller", migration::run),
    row!("endpointslice-controller", network::endpoints::run(controllers, slice_endpoints_max)),
    row!("endpoints-controller", network::endpoints::run_legacy(controllers))
        .account("endpoint-controller"),
    row!("service-lb-controller", network::load_balancers::run(load_balancer_ranges))
        .account("service-controller"),
    row!("endpointslice-mirroring-controller", network::mirroring::run)
        .account("endpointslicemirroring-controller"),
    row!("service-cidr-controller", network::service_ranges::run)
        .account("service-cidrs-controller"),
    row!("node-lifecycle-controller", node::lifecycle::run(node_lifecycle))
        .account("node-controller"),
    row!("node-ipam-controller", node::ranges::run(node_ranges)).account("node-controller"),
    row!("taint-eviction-controller", node::taint_eviction::run).account("node-controller"),
    row!("ttl-controller", node::ttl::run),
    row!("disruption-controller", policy::disruption::run),
    row!("resourceclaim-controller", resource::claim_controller::run)
        .account("resource-claim-controller"),
    row!("device-taint-eviction-controller", resource::taint_eviction::run),
    row!("scheduler", scheduler::run(scheduler)).account("engram-scheduler"),
    row!("simulated-nodes", simulated_nodes::run(sim_nodes)).account("engram-simulated-nodes"),
    row!("persistentvolume-attach-detach-controller", storage::attachment::run(volumes))
        .account("attachdetach-controller"),
    row!("persistentvolume-binder-controller", storage::binder::run(volumes))
        .account("persistent-volume-binder"),
    row!("ephemeral-volume-controller", storage::ephemeral::run),
    row!("persistentvolume-expander-controller", storage::expander::run)
        .account("expand-controller"),
    row!("folder-provisioner", storage::folders::run).account("persistent-volume-binder"),
    row!(
        "volumeattributesclass-protection-controller",
        storage::protection::attributes_classes::run
    ),
    row!("persistentvolumeclaim-protection-controller", storage::protection::claims::run)
        .account("pvc-protection-controller"),
    row!("persistentvolume-protection-controller", storage::protection::volumes::run)
        .account("pv-protection-controller"),
];
