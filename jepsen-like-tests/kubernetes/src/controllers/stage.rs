//! Starts a cluster for scenarios: Engram's API server, simulated nodes in a separate process, and
//! either the upstream controllers or Engram's.
//!
//! Invariant: both kinds of controllers get the same settings. Engram's use their own service
//! accounts, so a missing permission shows up as a difference.

use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use serde_json::json;

use super::extender;
use crate::pause;
use crate::process::{self, Process, Programs};
use crate::sides::{Api, Side, WITH_WEBHOOKS};

/// The flags of the API server.
pub(super) const API_FLAGS: &[&str] = &[
    "--authorization-mode=Node,RBAC",
    "--service-cluster-ip-range=10.0.0.0/20",
    "--simulated-metrics",
    WITH_WEBHOOKS,
];

/// The flags for the upstream components, which disable their HTTPS endpoints and raise their
/// client rate limits.
const UPSTREAM_FLAGS: &[&str] =
    &["--secure-port=0", "--kube-api-qps=2000", "--kube-api-burst=4000"];

/// Without this flag, SIGTERM kills kube-controller-manager before it can write coverage counters.
const HANDLE_SIGNALS: &str =
    "--feature-gates=ControllerManagerReleaseLeaderElectionLockOnExit=true";

/// Controller settings with shorter intervals than the defaults, so that a scenario takes seconds.
const SETTINGS: &[&str] = &[
    "--node-monitor-period=1s",
    "--node-monitor-grace-period=20s",
    "--node-eviction-rate=10",
    "--horizontal-pod-autoscaler-sync-period=2s",
    "--horizontal-pod-autoscaler-downscale-stabilization=5s",
    "--horizontal-pod-autoscaler-cpu-initialization-period=0s",
    "--horizontal-pod-autoscaler-initial-readiness-delay=0s",
    "--pvclaimbinder-sync-period=2s",
    "--allocate-node-cidrs",
    "--cluster-cidr=10.200.0.0/14",
];

/// The scheduler's configuration files in the folder of the scenarios. The first is the default.
const SCHEDULER_CONFIGS: [&str; 3] =
    ["scheduler-config.yaml", "scheduler-batches.yaml", "scheduler-tls.yaml"];

/// The certificate that both sides publish in each namespace, and its key, with which they sign
/// certificates and the tokens in Secrets.
static ROOT_CA: LazyLock<(String, String)> = LazyLock::new(|| {
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .expect("the system has random numbers");
    (params.self_signed(&key).expect("the defaults are valid").pem(), key.serialize_pem())
});

/// Defines the custom resource Widget, and waits until discovery lists it.
pub(super) async fn define_widgets(side: &Side) -> Result<()> {
    let scale = json!({
        "specReplicasPath": ".spec.replicas",
        "statusReplicasPath": ".status.replicas",
        "labelSelectorPath": ".status.selector",
    });
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.a.test"},
        "spec": {
            "group": "a.test",
            "scope": "Namespaced",
            "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": schema}, "subresources": {"scale": scale},
            }],
        },
    });
    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let headers = [("Content-Type", "application/json")];
    let response = side.client.send("POST", path, &headers, definition.to_string().into()).await?;
    ensure!(response.status == 201, "{}", String::from_utf8_lossy(&response.body));
    pause::until("widgets are served", Duration::from_secs(60), async || {
        match side.client.send("GET", "/apis/a.test/v1", &[], Bytes::new()).await {
            Ok(response) if response.status == 200 => Ok(()),
            other => Err(format!("{:?}", other.map(|it| it.status))),
        }
    })
    .await
}

/// Writes the controllers' configuration files and returns their flags for scenarios.
pub(super) async fn settings(side: &Side, api: Api) -> Result<Vec<String>> {
    let extenders = extender::find_server().await?;
    extenders.write_credentials(&side.folder)?;
    for name in SCHEDULER_CONFIGS {
        let config = std::fs::read_to_string(Path::new(super::FOLDER).join(name))?
            .replace("$KUBECONFIG", &side.kubeconfig.to_string_lossy())
            .replace("$EXTENDER", &extenders.address.to_string())
            .replace("$TLS_EXTENDER", &extenders.tls_address.to_string());
        std::fs::write(side.folder.join(name), config)?;
    }
    let mut flags: Vec<String> = SETTINGS.iter().map(|&flag| flag.to_owned()).collect();
    let (certificate, key) = &*ROOT_CA;
    for (flag, pem) in [
        ("root-ca-file", certificate),
        ("cluster-signing-cert-file", certificate),
        ("cluster-signing-key-file", key),
        ("service-account-private-key-file", key),
    ] {
        let file = side.folder.join(flag);
        std::fs::write(&file, pem)?;
        flags.push(format!("--{flag}={}", file.display()));
    }
    flags.push(build_config_flag(side, api, SCHEDULER_CONFIGS[0]));
    if api == Api::Engram {
        flags.push("--use-service-account-credentials".to_owned());
    }
    Ok(flags)
}

/// Returns the settings with the flags of a scenario, in which `--config=NAME` selects another of
/// the scheduler's configuration files.
pub(super) fn add_flags(
    side: &Side,
    api: Api,
    settings: &[String],
    more: &[String],
) -> Vec<String> {
    let mut flags = settings.to_vec();
    for flag in more {
        if let Some(name) = flag.strip_prefix("--config=") {
            flags.retain(|it| *it != build_config_flag(side, api, SCHEDULER_CONFIGS[0]));
            flags.push(build_config_flag(side, api, name));
        } else {
            flags.push(flag.clone());
        }
    }
    flags
}

fn build_config_flag(side: &Side, api: Api, name: &str) -> String {
    let flag = if api == Api::Engram { "--scheduler-config" } else { "--config" };
    format!("{flag}={}", side.folder.join(name).display())
}

/// Starts the process that simulates nodes. It registers `count` nodes itself.
pub(super) fn start_nodes(programs: &Programs, side: &mut Side, count: usize) -> Result<()> {
    let count = format!("--sim-nodes={count}");
    let flags = ["--controllers=simulated-nodes", "--leader-elect=false", &count];
    side.start_engram_controllers(programs, &flags)
}

/// Starts all controllers and the scheduler, without leader election unless `flags` enable it.
pub(super) fn start_controllers(
    programs: &Programs,
    side: &Side,
    api: Api,
    name: &str,
    flags: &[String],
) -> Result<Vec<Process>> {
    if api == Api::Engram {
        let first = ["controllers", "--controllers=*,-simulated-nodes"];
        return Ok(vec![start(side, name, &programs.engram, &first, flags)?]);
    }
    let plugins = format!("--flex-volume-plugin-dir={}", side.folder.join("plugins").display());
    let (of_scheduler, flags): (Vec<_>, Vec<_>) = flags
        .iter()
        .cloned()
        .chain([plugins, HANDLE_SIGNALS.to_owned()])
        .partition(|it| it.starts_with("--config="));
    Ok(vec![
        start(side, name, &programs.peer("kube-controller-manager"), UPSTREAM_FLAGS, &flags)?,
        start_scheduler(programs, side, api, &of_scheduler)?,
    ])
}

/// Starts only a scheduler.
pub(super) fn start_scheduler(
    programs: &Programs,
    side: &Side,
    api: Api,
    flags: &[String],
) -> Result<Process> {
    let engram_args = ["controllers", "--controllers=scheduler"];
    match api {
        Api::Engram => start(side, "scheduler", &programs.engram, &engram_args, flags),
        Api::Upstream => {
            start(side, "scheduler", &programs.peer("kube-scheduler"), UPSTREAM_FLAGS, flags)
        }
    }
}

/// Starts a program with the side's kubeconfig, and without leader election.
pub(super) fn start(
    side: &Side,
    name: &str,
    program: &Path,
    first: &[&str],
    last: &[String],
) -> Result<Process> {
    let mut arguments: Vec<_> = first.iter().map(|&word| word.to_owned()).collect();
    arguments.push(format!("--kubeconfig={}", side.kubeconfig.display()));
    arguments.push("--leader-elect=false".to_owned());
    arguments.extend_from_slice(last);
    process::start(name, program, &arguments, &side.folder)
}
