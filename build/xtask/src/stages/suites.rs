//! The table of suites: what each one needs, how much of it each tier runs, and how long it may
//! take.
//!
//! Must not know: what a suite checks.

use super::suite::{Runner, Suite};

const fn store(name: &'static str, minutes: u64, arguments: &'static str) -> Suite {
    Suite::new(name, minutes, Runner::Program("engram-harness"), arguments).needs("etcd")
}

const fn kubernetes(name: &'static str, minutes: u64, arguments: &'static str) -> Suite {
    Suite::new(name, minutes, Runner::Program("engram-kubernetes"), arguments)
        .needs("etcd, kubernetes")
}

const fn script(name: &'static str, minutes: u64, arguments: &'static str) -> Suite {
    Suite::new(name, minutes, Runner::Script, arguments)
}

const fn on_nodes(name: &'static str, minutes: u64, arguments: &'static str) -> Suite {
    script(name, minutes, arguments).needs("root, node")
}

/// All suites, in the order in which they run. Each row gives the name, the time budget in minutes
/// and the arguments for `make long`.
pub(crate) const SUITES: &[Suite] = &[
    script("linters", 5, "build/lint.sh --all").needs("linters").sample("build/lint.sh").first(),
    script("rustdoc", 5, "build/rustdoc.sh"),
    script("fetch command", 1, "build/fetch/test.sh").whole_in_test(),
    script("cargo-deny", 1, "build/deny.sh --advisories")
        .needs("cargo-deny")
        .sample("build/deny.sh")
        .first(),
    store("differential, keys", 4, "diff --rpcs keys --conversations 20 --requests 3000")
        .sample("diff --rpcs keys --conversations 2 --requests 3000")
        .in_release(),
    // Covers one-member and three-member clusters, with and without authentication, over gRPC and
    // JSON.
    store("differential", 10, "diff --requests 7000").sample("diff").in_release(),
    store("authentication", 3, "auth --requests 2000").sample("auth --requests 150").in_release(),
    store("etcdctl transcripts", 1, "etcdctl").whole_in_test().in_release().alone(),
    store("bad input", 5, "bad-input --scale 10").sample("bad-input").in_release().alone(),
    store("snapshots", 4, "snapshots --keys 20000").sample("snapshots").in_release(),
    store("ctl beside etcdctl", 1, "ctl").whole_in_test().in_release(),
    store("gateway", 1, "gateway --requests 8000").sample("gateway").in_release(),
    store("silent connections", 1, "silent --connections 9900")
        .sample("silent --connections 2000")
        .alone(),
    store(
        "bench, short",
        10,
        "bench --row=-slow,-far,-benchmark --rounds=1 --seconds=1 --keys=100000",
    )
    .needs("etcd, clients-go")
    .sample("bench --row=get --rounds=1 --seconds=0.4 --keys=20000")
    .alone(),
    store("bench, huge store", 2, "bench --row=huge --rounds=1 --seconds=1 --keys=100000")
        .needs("etcd, clients-go")
        .sample("bench --row=huge --rounds=1 --seconds=0.5 --keys=8000 --rest-seconds=0")
        .alone(),
    script("scale", 10, "jepsen-like-tests/kubernetes/scale/small.sh 200")
        .needs("scale")
        .sample("jepsen-like-tests/kubernetes/scale/small.sh 5")
        .alone(),
    // The first seven rounds begin with each kind of fault once.
    store("crash rounds", 15, "rounds --rounds 60")
        .sample("rounds --rounds 7")
        .in_release_with("rounds --rounds 30"),
    store("crash rounds, etcd", 5, "rounds --rounds 15 --etcd"),
    store("known faults", 3, "known-faults")
        .needs("etcd, old-etcd")
        .sample("known-faults --short")
        .alone(),
    store("history checkers", 5, "histories --rounds 12")
        .needs("etcd, porcupine")
        .sample("histories --rounds 1"),
    store("moves", 8, "moves --from 3.4,3.7 --rounds 6")
        .needs("etcd, old-etcd")
        .sample("moves --from 3.4,3.7 --rounds 1")
        .alone(),
    store("moves, etcd 3.5 and 3.6", 8, "moves --from 3.5,3.6 --rounds 6")
        .needs("etcd, earlier-etcds")
        .alone(),
    script("moves, Kubernetes", 2, "jepsen-like-tests/store/moves/kubernetes.sh")
        .needs("etcd, kubernetes")
        .alone(),
    script("moves, kubeadm", 12, "jepsen-like-tests/store/moves/kubeadm.sh")
        .needs("root, etcd, kubeadm")
        .alone(),
    store("member drills", 12, "drills --drills 200").sample("drills").in_release().alone(),
    store("leader transfers", 20, "transfers --transfers 2000").alone(),
    store("partial partitions", 5, "partitions --partitions 24").in_release_with("partitions"),
    store("power loss", 20, "power-loss --rounds 3").needs("loop-mounts, etcd"),
    // etcd passes the same drill, which shows that the drill demands nothing unfair.
    store("power loss, etcd", 8, "power-loss --etcd").needs("loop-mounts, etcd"),
    store("disk and clock faults", 10, "machine-faults --rounds 3").needs("loop-mounts, etcd"),
    store("upgrade", 5, "upgrade").needs("etcd, last-release").in_release(),
    Suite::new("fuzz", 25, Runner::TestBuild("engram-fuzz"), "--seconds 300").sample("--seconds 2"),
    // Some seeds run twice to check that the simulation is deterministic.
    Suite::new("simulation", 12, Runner::TestBuild("engram-sim"), "--seeds 500 --twice 50")
        .sample("--seeds 10 --twice 2"),
    // The Rust tests check the same models within small bounds.
    script(
        "models",
        5,
        "ENGRAM_MODEL_BOUNDS=large build/linted.sh cargo test --workspace --test sim models::",
    ),
    script("unsimulated lines", 20, "jepsen-like-tests/sim/coverage/run.sh 100"),
    // Builds the simulation once more, from a copy of the source.
    Suite::new("planted bugs", 30, Runner::Xtask, "planted simulation"),
    store("metrics", 1, "metrics").needs("etcd, prometheus").whole_in_test(),
    script("dashboard and alerts", 2, "jepsen-like-tests/store/monitoring/check.py")
        .needs("prometheus")
        .whole_in_test(),
    script("control plane metrics", 3, "jepsen-like-tests/store/monitoring/control_plane.py")
        .needs("prometheus")
        .whole_in_test(),
    // Kubernetes passes the same queries, which shows that the series have the same meaning.
    script(
        "control plane metrics, Kubernetes",
        3,
        "jepsen-like-tests/store/monitoring/control_plane.py --kubernetes",
    )
    .needs("etcd, kubernetes, prometheus"),
    script("console", 5, "jepsen-like-tests/store/console/run.sh"),
    store("clients, Go", 1, "clients --only Go").needs("etcd, clients-go").whole_in_test(),
    store("clients, Java", 1, "clients --only Java").needs("etcd, clients-java").whole_in_test(),
    store("clients, Node", 1, "clients --only Node").needs("etcd, clients-node").whole_in_test(),
    store("clients, Python", 1, "clients --only Python")
        .needs("etcd, clients-python")
        .whole_in_test(),
    store("clients, Patroni", 1, "clients --only Patroni")
        .needs("etcd, clients-python")
        .whole_in_test(),
    store("clients, Rust", 1, "clients --only Rust").needs("etcd, clients-rust"),
    store("clients, authority", 1, "clients --only authority")
        .needs("etcd, clients-python, old-etcdctl")
        .whole_in_test(),
    store("clients, many leases", 4, "clients --only leases-50000")
        .needs("etcd, clients-go")
        .sample("clients --only leases-short"),
    store("clients, rolling restart", 1, "clients --only rolling-restart")
        .needs("etcd, clients-go")
        .whole_in_test(),
    script("packages, unpacked", 1, "jepsen-like-tests/machines/packages/unpacked.sh")
        .needs("root, kubectl")
        .whole_in_test()
        .in_release(),
    script("packages, old glibc", 10, "jepsen-like-tests/machines/packages/old-glibc.sh")
        .needs("root")
        .in_release(),
    script("arm64", 30, "jepsen-like-tests/machines/packages/arm64.sh")
        .needs("root, etcd, qemu-user, toolchain-aarch64")
        .alone(),
    script("packages, Debian", 4, "jepsen-like-tests/machines/packages/debian.sh")
        .needs("root, kubectl")
        .in_release(),
    on_nodes("packages, image", 2, "jepsen-like-tests/machines/packages/image.sh").in_release(),
    on_nodes("packages, nodes", 5, "jepsen-like-tests/machines/packages/nodes.sh").in_release(),
    script("packages, cluster", 8, "jepsen-like-tests/machines/packages/cluster.sh")
        .needs("root, node, node-package, debian-system")
        .in_release(),
    script("packages, maintenance", 8, "jepsen-like-tests/machines/packages/maintenance.sh")
        .needs("root, node, node-package, debian-system"),
    script("packages, upgrade", 15, "jepsen-like-tests/machines/packages/upgrade.sh")
        .needs("root, node, node-package, debian-system, last-packages")
        .alone(),
    script("packages, cgroup v2", 12, "jepsen-like-tests/machines/packages/cgroup-v2.sh")
        .needs("root, node, node-package, containerd-2, qemu"),
    script("cargo install", 110, "jepsen-like-tests/machines/packages/cargo-install.sh")
        .needs("root, kubectl"),
    kubernetes("extreme values, 1 of 3", 30, "extremes --shard 1/3")
        .needs("")
        .sample("extremes --sample 600"),
    kubernetes("extreme values, 2 of 3", 30, "extremes --shard 2/3").needs(""),
    kubernetes("extreme values, 3 of 3", 30, "extremes --shard 3/3").needs(""),
    kubernetes("request cost, 1 of 6", 30, "cost --shard 1/6").on_release_build(),
    kubernetes("request cost, 2 of 6", 30, "cost --shard 2/6").on_release_build(),
    kubernetes("request cost, 3 of 6", 30, "cost --shard 3/6").on_release_build(),
    kubernetes("request cost, 4 of 6", 30, "cost --shard 4/6").on_release_build(),
    kubernetes("request cost, 5 of 6", 30, "cost --shard 5/6").on_release_build(),
    kubernetes("request cost, 6 of 6", 30, "cost --shard 6/6").on_release_build(),
    Suite::new("documents", 2, Runner::Xtask, "readme").needs("etcd, kubectl").whole_in_test(),
    kubernetes("Kubernetes conversations", 10, "diff --random 8000").in_release_with("diff"),
    kubernetes("Kubernetes conversations in protobuf", 6, "diff --protobuf --random 2000")
        .in_release_with("diff --protobuf"),
    kubernetes("Kubernetes front end", 3, "front-end").in_release(),
    kubernetes("Kubernetes bad input", 1, "bad-input").whole_in_test().in_release(),
    kubernetes("Kubernetes webhooks", 2, "webhooks --random 300").sample("webhooks").in_release(),
    kubernetes("Kubernetes recorded responses", 2, "record --check").whole_in_test(),
    kubernetes("Kubernetes recorded cases", 3, "replay").needs("").whole_in_test().in_release(),
    script("coverage", 20, "jepsen-like-tests/kubernetes/coverage/run.sh").needs("coverage"),
    script(
        "coverage of controllers",
        35,
        "jepsen-like-tests/kubernetes/coverage/run.sh controllers",
    )
    .needs("coverage-controllers"),
    kubernetes("kubectl transcripts", 4, "kubectl").in_release(),
    kubernetes("ecosystem", 5, "ecosystem").needs("etcd, ecosystem"),
    script("envtest", 4, "jepsen-like-tests/kubernetes/ecosystem/envtest/run.sh").needs("kubectl"),
    script("envtest of other projects", 25, "jepsen-like-tests/kubernetes/envtest/run.sh")
        .needs("kubectl"),
    kubernetes("take-over", 5, "take-over").needs("etcd, ecosystem"),
    kubernetes("take-over of the oldest release", 5, "take-over --oldest")
        .needs("etcd, ecosystem, oldest-kubernetes"),
    kubernetes("swap cells", 5, "swap"),
    kubernetes("controller scenarios", 30, "controllers --random 130")
        .sample("controllers --sample")
        .in_release_with("controllers"),
    // The timeout is long because an IP address that a fault leaves without its Service is freed
    // only after 90 s, and a budget forgets an interrupted eviction only after 120 s.
    kubernetes("controllers with faults", 30, "controllers --faults --random 40 --timeout 150"),
    kubernetes("histories", 20, "histories --rounds 10")
        .needs("")
        .sample("histories --seed 12 --seconds 30"),
    // Kubernetes passes the same rounds, which shows that the rules demand nothing unfair.
    kubernetes("histories, Kubernetes", 10, "histories --rounds 3 --kubernetes"),
    Suite::new("planted bugs, histories", 35, Runner::Xtask, "planted histories"),
    on_nodes("one node", 6, "jepsen-like-tests/machines/cluster/node/one-machine.sh"),
    on_nodes("two nodes", 6, "jepsen-like-tests/machines/cluster/node/two-machines.sh"),
    script("node and machine", 5, "jepsen-like-tests/machines/cluster/node/host.sh")
        .needs("root, node, containerd-2, release-0-2"),
    on_nodes("joins of servers", 2, "jepsen-like-tests/machines/cluster/node/joins.sh"),
    on_nodes("nodes on two subnets", 8, "jepsen-like-tests/machines/cluster/node/subnets.sh")
        .needs("root, node, firewalls, release-0-2"),
    on_nodes("host firewalls", 6, "jepsen-like-tests/machines/cluster/node/firewalls.sh")
        .needs("root, node, firewalls"),
    on_nodes("many nodes", 4, "jepsen-like-tests/machines/cluster/node/many-nodes.sh")
        .needs("root, node, firewalls"),
    on_nodes("key rotation", 4, "jepsen-like-tests/machines/cluster/node/rotation.sh"),
    on_nodes("node faults", 10, "jepsen-like-tests/machines/cluster/node/faults.sh"),
    on_nodes("node restarts", 3, "jepsen-like-tests/machines/cluster/node/restarts.sh"),
    on_nodes("node operations", 6, "jepsen-like-tests/machines/cluster/node/operations.sh"),
    script("node pins and DNS", 4, "jepsen-like-tests/machines/cluster/node/pins.sh")
        .needs("root, node, containerd-2"),
    script("replaced parts", 4, "jepsen-like-tests/machines/cluster/node/replaced-parts.sh")
        .needs("root, node, addons"),
    on_nodes("node failover", 6, "jepsen-like-tests/machines/cluster/node/failover.sh"),
    on_nodes("node certificates", 9, "jepsen-like-tests/machines/cluster/node/renewal.sh"),
    on_nodes("node footprint", 4, "jepsen-like-tests/machines/cluster/node/footprint.sh")
        .on_release_build(),
    on_nodes("containers", 1, "jepsen-like-tests/machines/cluster/node/sample.sh").whole_in_test(),
    script("chart, objects", 2, "jepsen-like-tests/machines/cluster/chart/objects.sh")
        .needs("root, kubectl, helm")
        .whole_in_test(),
    script("chart, nodes", 15, "jepsen-like-tests/machines/cluster/chart/nodes.sh")
        .needs("root, node, helm, rclone")
        .alone(),
    on_nodes("streams", 3, "jepsen-like-tests/machines/cluster/streams.sh"),
    on_nodes("cluster measurements", 4, "jepsen-like-tests/machines/cluster/drill/failover.sh")
        .alone(),
    on_nodes("cluster outages", 25, "jepsen-like-tests/machines/cluster/drill/drill.sh")
        .needs("root, node, last-release")
        .alone(),
    on_nodes("pages with containers", 35, "jepsen-like-tests/machines/cluster/pages.sh"),
    script(
        "end-to-end tests beyond conformance",
        15,
        "jepsen-like-tests/machines/conformance/run.sh --set extended",
    )
    .needs("root, conformance"),
    script(
        "end-to-end tests of kubectl and volumes",
        25,
        "jepsen-like-tests/machines/conformance/run.sh --set workloads --nodes 3 \
         --focus ^.sig-(cli|storage)",
    )
    .needs("root, conformance, containerd-2"),
    script(
        "end-to-end tests of networks, scheduling and devices",
        35,
        "jepsen-like-tests/machines/conformance/run.sh --set workloads --nodes 3 --limit 25m \
         --skip ^.sig-(cli|storage)",
    )
    .needs("root, conformance, containerd-2"),
    script("integration tests", 35, "jepsen-like-tests/machines/conformance/integration.sh")
        .needs("root, etcd"),
    kubernetes("walk", 2, "walk"),
    kubernetes("control plane", 5, "control-plane"),
];

/// The budgets of the suites in one part of `make long` add up to at most this many minutes. The
/// one exception is `cargo install`, which cannot be split and is a part by itself.
const PART_MINUTES_MAX: u64 = 35;

/// Returns each suite with the number of its part, which starts at 1.
pub(crate) fn with_parts() -> Vec<(u32, &'static Suite)> {
    let (mut part, mut minutes) = (1, 0);
    let number = |suite: &'static Suite| {
        if minutes + suite.budget_minutes > PART_MINUTES_MAX {
            (part, minutes) = (part + 1, 0);
        }
        minutes += suite.budget_minutes;
        (part, suite)
    };
    SUITES.iter().map(number).collect()
}

/// Returns the suites that the arguments select, by part number or by name.
///
/// *Errors*: an argument selects no suite.
pub(crate) fn select(selectors: &[String]) -> anyhow::Result<Vec<&'static Suite>> {
    let matches = |word: &str, part: u32, suite: &Suite| match word.parse::<u32>() {
        Ok(number) => number == part,
        Err(_) => suite.name.to_lowercase().contains(&word.to_lowercase()),
    };
    let mut suites = with_parts();
    for word in selectors {
        let is_known = suites.iter().any(|(part, suite)| matches(word, *part, suite));
        anyhow::ensure!(is_known, "{word:?} selects no suite; `make long PART=list` lists them");
    }
    suites.retain(|(part, it)| {
        selectors.is_empty() || selectors.iter().any(|w| matches(w, *part, it))
    });
    Ok(suites.into_iter().map(|(_, suite)| suite).collect())
}

#[cfg(test)]
mod tests {
    use super::super::Tier;
    use super::*;

    fn names(selectors: &[&str]) -> anyhow::Result<Vec<&'static str>> {
        let selectors: Vec<String> = selectors.iter().map(|&word| word.to_owned()).collect();
        Ok(select(&selectors)?.iter().map(|suite| suite.name).collect())
    }

    #[test]
    fn every_tier_runs_the_same_command_of_a_suite() {
        for suite in SUITES {
            let command = |tier| suite.arguments_in(tier).map(|arguments| arguments[0]);
            for tier in [Tier::Test, Tier::Release] {
                let is_same = command(tier).is_none() || command(tier) == command(Tier::Long);
                assert!(is_same, "{}", suite.name);
            }
        }
    }

    #[test]
    fn a_suite_is_selected_by_any_word_of_its_name() {
        assert_eq!(names(&["drills"]).unwrap(), ["member drills"]);
        assert_eq!(names(&["Differential"]).unwrap(), ["differential, keys", "differential"]);
    }

    #[test]
    fn a_word_that_selects_nothing_is_rejected() {
        assert!(names(&["drills", "drils"]).is_err());
        assert!(names(&["0"]).is_err());
    }

    #[test]
    fn every_suite_is_in_exactly_one_part_and_parts_fit_their_time_budget() {
        let mut all = Vec::new();
        for part in 1..=with_parts().last().unwrap().0 {
            let suites = select(&[part.to_string()]).unwrap();
            let minutes: u64 = suites.iter().map(|it| it.budget_minutes).sum();
            let is_install = matches!(suites[..], [only] if only.name == "cargo install");
            assert!(minutes <= PART_MINUTES_MAX || is_install, "part {part}");
            all.extend(suites.iter().map(|it| it.name));
        }
        assert_eq!(all, names(&[]).unwrap());
    }
}
