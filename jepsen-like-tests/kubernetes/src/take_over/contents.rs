//! The objects that the take-over suite creates, and the behaviour that must survive a migration.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;

use super::Checks;
use super::control_plane::ControlPlane;
use crate::client::Client;
use crate::pause;

const TIMEOUT: Duration = Duration::from_secs(180);
/// In these files `TEAM` stands for the name of a team, which is also its namespace.
const DEFINITIONS: &str = include_str!("definitions.yaml");
const OBJECTS: &str = include_str!("objects.yaml");
/// The kinds that the oldest supported release does not serve.
const NEW_KINDS: [&str; 3] = ["ClusterTrustBundle", "DeviceTaintRule", "MutatingAdmissionPolicy"];
const WORKLOADS: [&str; 3] = ["deployment/web", "statefulset/db", "daemonset/agent"];

/// Installs the definitions of cert-manager and the Gateway API, and the latter's examples.
pub(super) async fn install_projects(cluster: &ControlPlane<'_>) -> Result<()> {
    let projects = rig::cache()?.join("ecosystem");
    let [certificates, gateways, examples] = [
        "cert-manager/deploy/crds",
        "gateway-api/config/crd/standard",
        "gateway-api/examples/standard",
    ]
    .map(|folder| format!("--filename={}", projects.join(folder).display()));
    ensure!(projects.join("gateway-api").exists(), "run `build/fetch.sh ecosystem` first");
    cluster.kubectl(&["apply", "--server-side", &certificates, &gateways], "").await?;
    retry(cluster, &["apply", "--server-side", "--recursive", &examples], "").await
}

/// Creates a team's objects, gives its workloads a second revision, and waits until they run.
/// Returns a token of the team's service account.
pub(super) async fn fill(
    cluster: &ControlPlane<'_>,
    team: &str,
    checks: &Checks,
) -> Result<String> {
    let is_served =
        |it: &&str| !checks.is_oldest || !NEW_KINDS.iter().any(|kind| it.contains(kind));
    let objects = Vec::from_iter(OBJECTS.split("\n---\n").filter(is_served)).join("\n---\n");
    for manifest in [DEFINITIONS, &objects] {
        retry(cluster, &["apply", "-n", team, "-f", "-"], &manifest.replace("TEAM", team)).await?;
    }
    for image in ["*=demo:1", "*=demo:2"] {
        for workload in WORKLOADS {
            cluster.kubectl(&["-n", team, "set", "image", workload, image], "").await?;
        }
        for workload in WORKLOADS {
            wait_for_rollout(cluster, team, workload).await?;
        }
    }
    retry(cluster, &["-n", team, "wait", "job/done", "--for=condition=Complete"], "").await?;
    // The autoscaler of the oldest release first looks at a new object after a whole period.
    retry(cluster, &["-n", team, "wait", "hpa/idle", "--for=condition=AbleToScale"], "").await?;
    let status = r#"--patch={"status": {"replicas": 2, "selector": "app=pool"}}"#;
    let pool = format!("pools.{team}.test/main");
    let patch = ["-n", team, "patch", &pool, "--subresource=status", "--type=merge", status];
    cluster.kubectl(&patch, "").await?;
    let create = ["-n", team, "create", "token", "web", "--duration=2h"];
    Ok(cluster.kubectl(&create, "").await?.trim().to_owned())
}

/// Waits until the controllers and the scheduler work, and leaves no object behind.
pub(super) async fn wait_for_controllers(cluster: &ControlPlane<'_>) -> Result<()> {
    cluster.kubectl(&["create", "namespace", "probe"], "").await?;
    cluster.kubectl(&["-n", "probe", "create", "deployment", "probe", "--image=demo"], "").await?;
    wait_for_rollout(cluster, "probe", "deployment/probe").await?;
    cluster.kubectl(&["delete", "namespace", "probe", "--timeout=180s"], "").await.map(drop)
}

/// Checks that the tokens, CRDs and workloads that the previous control plane set up for a team
/// still work.
pub(super) async fn check_behaviour(
    cluster: &ControlPlane<'_>,
    team: &str,
    token: &str,
    checks: &mut Checks,
) {
    checks.record("a token keeps exactly its rights", check_token(cluster, team, token).await);
    let outcome = check_definition(cluster, team).await;
    checks.record("definitions keep their rules, columns and subresources", outcome);
    let outcome = check_rollback(cluster, team).await;
    checks.record("workloads roll back to a revision of the previous controllers", outcome);
}

async fn check_token(cluster: &ControlPlane<'_>, team: &str, token: &str) -> Result<()> {
    let client = Client::new(cluster.client().port(), token)?;
    for (resource, expected) in [("configmaps", 200), ("secrets", 403)] {
        let path = format!("/api/v1/namespaces/{team}/{resource}");
        let status = client.send("GET", &path, &[], Bytes::new()).await?.status;
        ensure!(status == expected, "{path}: {status}");
    }
    Ok(())
}

async fn check_definition(cluster: &ControlPlane<'_>, team: &str) -> Result<()> {
    let pools = format!("pools.{team}.test");
    cluster.kubectl(&["-n", team, "scale", &pools, "main", "--replicas=7"], "").await?;
    let get = ["-n", team, "get", &pools, "--field-selector=spec.tier=gold", "--no-headers"];
    let table = cluster.kubectl(&get, "").await?;
    ensure!(table.split_whitespace().eq(["main", "7", "gold"]), "the table is {table}");
    for (resource, spec, message) in [
        (pools.as_str(), r#"{"replicas": 11}"#, "a pool has at most ten replicas"),
        ("certificates.cert-manager.io", r#"{"secretName": null}"#, "secretName: Required value"),
    ] {
        let patch = format!(r#"--patch={{"spec": {spec}}}"#);
        match cluster
            .kubectl(&["-n", team, "patch", resource, "main", "--type=merge", &patch], "")
            .await
        {
            Ok(_) => bail!("{resource} accepted {spec}"),
            Err(error) => ensure!(format!("{error:#}").contains(message), "{error:#}"),
        }
    }
    Ok(())
}

async fn check_rollback(cluster: &ControlPlane<'_>, team: &str) -> Result<()> {
    let revisions = ["-n", team, "get", "replicasets,controllerrevisions", "-o=name"];
    let before = cluster.kubectl(&revisions, "").await?;
    for workload in WORKLOADS {
        cluster.kubectl(&["-n", team, "rollout", "undo", workload], "").await?;
        wait_for_rollout(cluster, team, workload).await?;
        let image = "-o=jsonpath={.spec.template.spec.containers[0].image}";
        let image = cluster.kubectl(&["-n", team, "get", workload, image], "").await?;
        ensure!(image == "demo:1", "{workload} runs {image}");
    }
    let after = cluster.kubectl(&revisions, "").await?;
    ensure!(before == after, "the revisions were\n{before}and are now\n{after}");
    Ok(())
}

async fn wait_for_rollout(cluster: &ControlPlane<'_>, team: &str, workload: &str) -> Result<()> {
    let status = ["-n", team, "rollout", "status", workload, "--timeout=180s"];
    cluster.kubectl(&status, "").await.map(drop)
}

/// Repeats a command that depends on something asynchronous, such as a new definition or account.
async fn retry(cluster: &ControlPlane<'_>, arguments: &[&str], input: &str) -> Result<()> {
    pause::until("kubectl succeeds", TIMEOUT, async || {
        cluster.kubectl(arguments, input).await.map(drop).map_err(|error| format!("{error:#}"))
    })
    .await
}
