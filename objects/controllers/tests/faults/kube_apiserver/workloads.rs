//! Scenarios for CronJobs, Services and the default objects of a new namespace.

use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{ConfigMap, Endpoints, Pod, Service, ServiceAccount};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use kube::api::DeleteParams;
use serde_json::{Value, json};

use super::jobs::job;
use super::world::World;

pub(crate) async fn a_cron_job_starts_a_job_in_time(world: World) {
    let template = json!({"spec": job("", "exit 0", json!({}))["spec"]});
    let cron_job = json!({"metadata": {"name": "tick"},
        "spec": {"schedule": "@every 1s", "jobTemplate": template}});
    world.create_object::<CronJob>(cron_job).await;
    world.until("a job", || async { !world.list::<Job>().await.is_empty() }).await;
    let started = world.list::<Job>().await.remove(0);
    assert_eq!(started.owner_references()[0].name, "tick");
    world
        .until("it is listed", || async {
            let status = world.get::<CronJob>("tick").await.status.unwrap_or_default();
            status.last_schedule_time.is_some()
                && status.active.iter().flatten().any(|r| r.uid == started.metadata.uid)
        })
        .await;
    world.patch::<CronJob>("tick", json!({"spec": {"suspend": true}})).await;
}

pub(crate) async fn a_service_lists_the_pods_that_serve_it(world: World) {
    world.deploy(2, Value::Null).await;
    let service = json!({"metadata": {"name": "web"},
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]}});
    world.create_object::<Service>(service).await;
    world.rolled_out().await;
    let ip = |pod: Pod| pod.status.and_then(|s| s.pod_ip).expect("a running pod's address");
    let mut ips: Vec<_> = world.active_pods().await.into_iter().map(ip).collect();
    ips.sort();
    let listed = || async {
        let slices = world.list::<EndpointSlice>().await;
        let endpoints = slices.iter().flat_map(|s| s.endpoints.clone().unwrap_or_default());
        let mut ready: Vec<_> = endpoints
            .filter(|e| e.conditions.clone().and_then(|c| c.ready) == Some(true))
            .flat_map(|e| e.addresses)
            .collect();
        ready.sort();
        ready
    };
    world.until("both are listed", || async { listed().await == ips }).await;
    let slice = world.list::<EndpointSlice>().await.remove(0);
    assert_eq!(slice.ports.clone().unwrap_or_default()[0].port, Some(8080));
    world
        .until("the Endpoints list the pods", || async {
            let endpoints = world.api::<Endpoints>().get_opt("web").await.expect("a response");
            let subsets = endpoints.and_then(|e| e.subsets).unwrap_or_default();
            subsets.iter().flat_map(|s| s.addresses.iter().flatten()).count() == 2
        })
        .await;
    let api = world.api::<Service>();
    api.delete("web", &DeleteParams::default()).await.expect("the object exists");
    world
        .until("they are deleted with the Service", || async {
            world.list::<EndpointSlice>().await.is_empty()
                && world.list::<Endpoints>().await.is_empty()
        })
        .await;
}

pub(crate) async fn a_namespace_gets_a_default_account_and_the_root_ca(world: World) {
    let there = || async {
        let account = world.api::<ServiceAccount>().get_opt("default").await.expect("a response");
        let authority = world.api::<ConfigMap>().get_opt("kube-root-ca.crt").await;
        let data = authority.expect("a response").and_then(|c| c.data).unwrap_or_default();
        account.is_some() && data.get("ca.crt").is_some_and(|pem| pem == super::ROOT_CA)
    };
    world.until("both are there", there).await;
    let delete = DeleteParams::default();
    world.api::<ServiceAccount>().delete("default", &delete).await.expect("the object exists");
    world.patch::<ConfigMap>("kube-root-ca.crt", json!({"data": {"ca.crt": "forged"}})).await;
    world.until("both are back", there).await;
}
