//! Tests the controllers against etcd and kube-apiserver 1.37.0: the cluster reaches the declared
//! state, replicas never drop below the allowed minimum, and deletions follow the requested policy.
//!
//! All scenarios share one cluster and one set of controllers. They run concurrently, each in its
//! own namespace.

mod cluster;
mod collection;
mod crashes;
mod disruption;
mod jobs;
mod leadership;
mod nodes;
mod protection;
mod rollouts;
mod workloads;
mod world;

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;

use cluster::Cluster;
use credentials::reload::Reloading;
use engram_controllers::{Options, run};
use tokio_util::sync::CancellationToken;
use world::World;

type Scenario = (&'static str, fn(World) -> Pin<Box<dyn Future<Output = ()> + Send>>);

macro_rules! scenarios {
    ($($module:ident :: $name:ident),* $(,)?) => {
        [$((stringify!($name), |world| Box::pin($module::$name(world)))),*]
    };
}

const SCENARIOS: &[Scenario] = &scenarios![
    rollouts::a_deployment_creates_its_pods_and_scales,
    rollouts::a_rolling_update_stays_in_bounds_and_rolls_back,
    rollouts::recreate_never_runs_old_and_new_together,
    rollouts::a_paused_deployment_waits,
    rollouts::a_lost_pod_is_replaced,
    rollouts::pods_are_adopted_and_released_by_their_labels,
    rollouts::a_rejected_pod_is_reported_in_the_conditions,
    collection::a_background_deletion_deletes_all_dependents,
    collection::a_foreground_deletion_ends_after_its_dependents,
    collection::an_orphaning_deletion_leaves_the_dependents,
    collection::the_dependent_of_an_absent_owner_is_deleted,
    collection::an_owner_in_another_namespace_is_absent,
    collection::a_cycle_of_owners_is_deleted_in_the_foreground,
    collection::a_deleted_namespace_is_emptied_and_waits_for_finalizers,
    nodes::a_pod_is_placed_runs_and_is_gone_when_deleted,
    nodes::a_pod_phase_follows_the_exit_code,
    nodes::an_unschedulable_pod_is_reported_and_retried,
    leadership::a_standby_takes_over_when_the_leader_stops,
    jobs::a_job_runs_to_its_number_of_completions,
    jobs::a_job_fails_after_its_retries,
    jobs::finished_pods_that_are_deleted_are_not_run_again,
    jobs::restarts_of_containers_count_towards_the_limit,
    jobs::a_pod_stuck_in_termination_is_replaced,
    jobs::a_suspension_longer_than_the_deadline_does_not_fail_a_job,
    jobs::policies_decide_the_outcome_of_a_job,
    jobs::job_finalizers_do_not_block_any_deletion,
    workloads::a_cron_job_starts_a_job_in_time,
    workloads::a_service_lists_the_pods_that_serve_it,
    workloads::a_namespace_gets_a_default_account_and_the_root_ca,
    protection::a_claim_stays_until_the_last_pod_that_uses_it_is_gone,
    protection::a_bound_claim_shows_whether_a_pod_uses_it,
    protection::a_volume_stays_while_it_is_bound,
    protection::an_attributes_class_stays_while_a_claim_names_it,
    disruption::a_budget_lets_all_pods_be_evicted_a_few_at_a_time,
    disruption::a_budget_follows_the_scale_of_its_deployment,
    disruption::a_budget_over_pods_without_a_scale_allows_nothing,
    disruption::a_budget_reads_the_scale_of_a_custom_owner,
];

/// The text published as the certificate authority; nothing in these tests validates it.
const ROOT_CA: &str = "a certificate";

#[test]
#[ignore = "needs etcd, kubernetes"]
fn controllers_reach_the_declared_state_on_kube_apiserver() {
    let peers = rig::peers_with(&["etcd", "kube-apiserver"]);
    // The processes are tied to the thread that starts them, so start them from this thread, which
    // outlives the test's work.
    let cluster = Cluster::start(&peers);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(drive(&cluster));
}

async fn drive(cluster: &Cluster) {
    let client = cluster.ready().await;
    let shutdown = CancellationToken::new();
    let Ok(root_ca) = Reloading::new(|_| Ok::<_, Infallible>(ROOT_CA.to_owned()));
    let options = Options { root_ca_pem: Some(root_ca), ..Options::default() };
    let controllers = tokio::spawn(run(client.clone(), options, shutdown.clone()));
    let started: Vec<_> = SCENARIOS
        .iter()
        .map(|(name, scenario)| {
            let client = client.clone();
            let run = async move { scenario(World::create(client, name).await).await };
            (*name, tokio::spawn(run))
        })
        .collect();
    let mut failed = Vec::new();
    for (name, scenario) in started {
        if scenario.await.is_err() {
            failed.push(name);
        }
    }
    shutdown.cancel();
    controllers.await.expect("the controllers end at shutdown");
    let world = World::create(client, "crashes").await;
    crashes::crashes_in_a_rollout_double_and_lose_nothing(world, || cluster.client()).await;
    assert!(failed.is_empty(), "failed: {failed:?} (see above)");
}
