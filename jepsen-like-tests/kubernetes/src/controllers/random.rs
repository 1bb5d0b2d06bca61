//! Generates random scenarios. A workload with a Service and a PodDisruptionBudget is scaled and
//! rolled out, loses pods, owners and nodes, and hits a quota.
//!
//! Invariant: each action waits for the state that must result from it, so that the upstream
//! controllers always end in the same state, after creating the same number of pods.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

const KINDS: &[&str] =
    &["deployment", "deployment", "statefulset", "replicaset", "replicationcontroller"];
/// One in this many scenarios has its own nodes and breaks them.
const WITH_NODES: u64 = 8;
const FILL_QUOTA: &str = "fill a quota";
const READY: &str = "status.conditions[Ready].status=True !metadata.deletionTimestamp";

/// Returns the text of one random scenario.
pub(super) fn scenario(seed: u64, number: u64) -> String {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    random.set_stream(number);
    let (kind, replicas) = (KINDS[random.random_range(0..KINDS.len())], random.random_range(1..=4));
    let mut builder =
        ScenarioBuilder { random, kind, replicas, version: 1, node: 1, lines: Vec::new() };
    let has_nodes = number % WITH_NODES == WITH_NODES - 1;
    builder.add("count pods\nstays");
    if has_nodes {
        builder.add("node n1");
    }
    builder.create();
    builder.add_service_and_budget();
    let mut moves = Vec::new();
    for turn in 0..builder.random.random_range(2..=4) {
        moves.push(match builder.random.random_range(0..8) {
            _ if has_nodes && turn == 1 => builder.break_node(),
            0 | 1 if matches!(kind, "deployment" | "statefulset") => builder.roll(),
            2 => builder.delete_pods(),
            3 => builder.delete_owner(),
            // Fill the quota only once: recorders drop events after 25 for one object, and the
            // number of recorded rejections depends on timing.
            4 if !moves.contains(&FILL_QUOTA) => builder.fill_quota(),
            5 => builder.run_job(turn),
            _ => builder.scale(),
        });
        builder.add("compare");
    }
    format!("== #{number}, {kind}: {}\n{}", moves.join(", "), builder.lines.join("\n"))
}

/// A scenario under construction, and the state in which it leaves its workload.
struct ScenarioBuilder {
    random: ChaCha8Rng,
    kind: &'static str,
    replicas: u32,
    version: u32,
    /// The number of the only healthy node, in a scenario with its own nodes.
    node: u32,
    lines: Vec<String>,
}

impl ScenarioBuilder {
    fn add(&mut self, line: impl Into<String>) {
        self.lines.push(line.into());
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.random.random_range(0..choices.len())]
    }

    fn template(&self) -> Value {
        json!({"metadata": {"labels": {"app": "web"}}, "spec": {
            "containers": [{"name": "c", "image": format!("web:{}", self.version)}],
            "tolerations": [{
                "key": "node.kubernetes.io/unreachable", "operator": "Exists",
                "effect": "NoExecute", "tolerationSeconds": 1,
            }],
        }})
    }

    fn create(&mut self) {
        let selector = json!({"matchLabels": {"app": "web"}});
        let mut spec =
            json!({"replicas": self.replicas, "selector": selector, "template": self.template()});
        match (self.kind, self.random.random_range(0..4)) {
            ("replicationcontroller", _) => spec["selector"] = json!({"app": "web"}),
            ("statefulset", 0 | 1) => spec["podManagementPolicy"] = "Parallel".into(),
            ("deployment", 3) => spec["strategy"]["type"] = "Recreate".into(),
            ("deployment", surge) => {
                spec["strategy"]["rollingUpdate"] =
                    json!({"maxSurge": surge, "maxUnavailable": 2 - surge});
            }
            _ => {}
        }
        self.add(format!("create {} web {}", self.kind, json!({"spec": spec})));
        self.settle();
    }

    fn add_service_and_budget(&mut self) {
        if self.random.random() {
            self.add("create service web {spec: {selector: {app: web}, ports: [{port: 80}]}}");
        }
        if self.random.random() {
            let rule = self.pick(&["minAvailable: 1", "minAvailable: 50%", "maxUnavailable: 1"]);
            self.add(format!(
                "create pdb web {{spec: {{{rule}, selector: {{matchLabels: {{app: web}}}}}}}}"
            ));
            self.add("# The budget may be checked while pods or their owner are missing.");
            for reason in ["NoPods", "UnmanagedPods", "CalculateExpectedPodCountFailed"] {
                self.add(format!("ignore event {reason}"));
            }
        }
    }

    fn settle(&mut self) {
        let Self { kind, replicas, version, .. } = *self;
        self.add(format!(
            "wait {replicas} pod app=web {READY} spec.containers[c].image=web:{version}"
        ));
        self.add(format!("wait {replicas} pod app=web"));
        self.add(format!(
            "wait {kind} web status.replicas={replicas} status.readyReplicas={replicas}"
        ));
    }

    fn set_replicas(&mut self, replicas: u32) {
        self.replicas = replicas;
        self.add(format!("patch {} web {{spec: {{replicas: {replicas}}}}}", self.kind));
    }

    fn scale(&mut self) -> &'static str {
        if self.random.random_ratio(1, 4) {
            self.set_replicas(0);
            self.settle();
        }
        let replicas = (self.replicas + self.random.random_range(0..4)) % 5 + 1;
        self.set_replicas(replicas);
        self.settle();
        "scale"
    }

    fn roll(&mut self) -> &'static str {
        // Choose among three versions, so that some rollouts return to an old version.
        self.version = (self.version + self.random.random_range(0..2)) % 3 + 1;
        let mut spec = json!({"template": self.template()});
        if self.kind == "deployment" {
            // Without the pause, the upstream controller keeps the old ReplicaSet's name in the
            // condition whenever none of its syncs sees the rollout in progress.
            self.add("patch deployment web {spec: {paused: true}}");
            self.add("wait deployment web status.conditions[Progressing].reason=DeploymentPaused");
            spec["paused"] = false.into();
        }
        self.add(format!("patch {} web {}", self.kind, json!({"spec": spec})));
        self.add("# The size of each step depends on how many pods are ready at that moment.");
        self.add("ignore message ScalingReplicaSet");
        self.settle();
        "roll"
    }

    fn delete_pods(&mut self) -> &'static str {
        let how = self.pick(&["", "now"]);
        self.add(format!("delete pod app=web {how}"));
        self.settle();
        "delete pods"
    }

    fn delete_owner(&mut self) -> &'static str {
        let (kind, how) = (self.kind, self.pick(&["", "foreground", "orphan"]));
        self.add(format!("delete {kind} web {how}\nwait 0 {kind} web"));
        if how != "orphan" {
            self.add("wait 0 pod app=web\nwait 0 replicaset *\nwait 0 controllerrevision *");
        }
        self.create();
        if how == "orphan" { "orphan and adopt" } else { "delete the owner" }
    }

    fn fill_quota(&mut self) -> &'static str {
        let most = self.replicas + 1;
        // Order: create the pods before the quota. kube-controller-manager could otherwise undo the
        // charge for a pod that its cache does not show yet, which would admit one pod too many.
        self.set_replicas(most);
        self.settle();
        self.add(format!("create quota few {{spec: {{hard: {{pods: '{most}'}}}}}}"));
        self.add(format!("wait quota few status.used.pods={most}"));
        self.set_replicas(most + 1);
        self.add(format!("wait {most} pod app=web {READY}\nevent FailedCreate exceeded quota"));
        self.touch_pods();
        self.add("compare");
        // Order: scale down before deleting the quota. Otherwise a retry could still create the
        // extra pod.
        self.set_replicas(most);
        self.settle();
        self.touch_pods();
        self.add("compare\ndelete quota few");
        FILL_QUOTA
    }

    /// Touches the pods, because a PodDisruptionBudget notices a new replica count only when a pod
    /// changes or its controller restarts.
    fn touch_pods(&mut self) {
        let change = json!({"metadata": {"annotations": {"replicas": self.replicas.to_string()}}});
        self.add(format!("patch pod app=web {change}"));
    }

    fn run_job(&mut self, turn: u32) -> &'static str {
        let container = json!({"name": "c", "image": "work", "command": ["true"]});
        let job = json!({"spec": {
            "completions": self.random.random_range(1..=4),
            "parallelism": self.random.random_range(1..=3),
            "completionMode": self.pick(&["Indexed", "NonIndexed"]),
            "template": {"spec": {"restartPolicy": "Never", "containers": [container]}},
        }});
        self.add(format!("create job work{turn} {job}"));
        self.add(format!("wait job work{turn} status.conditions[Complete].status=True"));
        "run a job"
    }

    fn break_node(&mut self) -> &'static str {
        let (old, new, replicas) = (self.node, self.node + 1, self.replicas);
        self.node = new;
        self.add(format!("node n{new}"));
        self.add("# A countdown may be reported as cancelled when its pod is deleted.");
        self.add("ignore message TaintManagerEviction");
        let how = self.pick(&["taint a node", "drain a node", "lose a node"]);
        let cordon = format!("patch node n{old} {{spec: {{unschedulable: true}}}}\ncompare");
        self.add(match how {
            "taint a node" => {
                format!("{cordon}\npatch node n{old} {{spec: {{taints: [{{key: broken, effect: NoExecute}}]}}}}")
            }
            "drain a node" => format!("{cordon}\ndelete pod app=web"),
            _ => format!(
                "{cordon}\nstop n{old}\nwait {replicas} pod app=web metadata.deletionTimestamp\n\
                 compare\nstart n{old}"
            ),
        });
        self.add(format!("wait {replicas} pod app=web spec.nodeName=n{new}"));
        self.settle();
        how
    }
}
