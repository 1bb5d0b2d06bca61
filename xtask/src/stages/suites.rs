//! The suites that drive the built binary: one row each, with what `make test` asks of it and what
//! `make long` does.
//!
//! Must not know: what a suite checks.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::run::{Stage, plain};

/// Who runs a suite.
#[derive(Clone, Copy)]
enum Runner {
    /// `engram-harness`, beside the real etcd.
    Harness,
    /// `engram-kubernetes`, beside the real Kubernetes programs.
    Kubernetes,
    /// A script of the repository, named by the first argument.
    Script,
    /// This program.
    Xtask,
    /// A program of the workspace by cargo, with the checks of a development build.
    Package(&'static str),
}

/// What a suite needs besides the real etcd.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    /// Nothing.
    Etcd,
    /// The libraries that `build/clients.sh` fetches.
    Clients,
    /// What `build/prometheus.sh` installs.
    Prometheus,
    /// What `build/old-etcd.sh` fetches.
    OldEtcd,
    /// What `build/ecosystem.sh` builds.
    Ecosystem,
    /// Any kubectl.
    Kubectl,
    /// The real Kubernetes programs, which only `make long` builds. Where they are, `make test`
    /// runs what takes seconds.
    Kubernetes,
}

impl Needs {
    /// What `build/peers.sh` calls them.
    pub(crate) fn peers(self) -> &'static str {
        if self == Self::Kubectl { "kubectl" } else { "kubernetes" }
    }

    /// The real Kubernetes programs that must be built.
    pub(crate) fn programs(self) -> &'static [&'static str] {
        match self {
            Self::Kubectl => &["kubectl"],
            Self::Kubernetes => &[
                "kubectl",
                "kube-apiserver",
                "kube-controller-manager",
                "kube-scheduler",
                "kubelet",
            ],
            _ => &[],
        }
    }

    /// What to do where it is missing.
    pub(crate) fn missing(self) -> &'static str {
        match self {
            Self::Prometheus => "Prometheus could not be installed",
            Self::OldEtcd => "Debian's etcd 3.4 could not be fetched",
            _ => "`make long` and `make peers-kubernetes` build the real Kubernetes programs",
        }
    }
}

/// A suite.
pub(crate) struct Suite {
    /// Its name in the report, and of the part that `make long PART=…` runs.
    pub(crate) name: &'static str,
    /// What must be there.
    pub(crate) needs: Needs,
    runner: Runner,
    /// The arguments in `make test`; `None` where only `make long` runs it.
    sample: Option<&'static [&'static str]>,
    /// The arguments in `make long`.
    whole: &'static [&'static str],
}

/// How much of a suite is run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// A sample, for `make test`.
    Sample,
    /// All of it, for `make long`.
    Whole,
}

const fn suite(
    name: &'static str,
    needs: Needs,
    runner: Runner,
    sample: Option<&'static [&'static str]>,
    whole: &'static [&'static str],
) -> Suite {
    Suite { name, needs, runner, sample, whole }
}

/// A suite that `make test` runs as a whole.
const fn short(
    name: &'static str,
    needs: Needs,
    runner: Runner,
    arguments: &'static [&'static str],
) -> Suite {
    suite(name, needs, runner, Some(arguments), arguments)
}

use Needs::{Clients, Ecosystem, Etcd, Kubectl, Kubernetes, OldEtcd, Prometheus};
use Runner::{Harness, Package, Xtask};

/// All of them, in the order they run in.
pub(crate) const SUITES: &[Suite] = &[
    suite(
        "differential, keys",
        Etcd,
        Harness,
        Some(&["diff", "--rpcs", "keys", "--conversations", "2", "--requests", "3000"]),
        &["diff", "--rpcs", "keys", "--conversations", "20", "--requests", "3000"],
    ),
    // Eight cells: one member and three, with authentication and without, as gRPC and as JSON.
    suite("differential", Etcd, Harness, Some(&["diff"]), &["diff", "--requests", "7000"]),
    suite(
        "authentication",
        Etcd,
        Harness,
        Some(&["auth", "--requests", "150"]),
        &["auth", "--requests", "2000"],
    ),
    short("etcdctl transcripts", Etcd, Harness, &["etcdctl"]),
    suite("bad input", Etcd, Harness, Some(&["bad-input"]), &["bad-input", "--scale", "10"]),
    suite("snapshots", Etcd, Harness, Some(&["snapshots"]), &["snapshots", "--keys", "20000"]),
    short("ctl beside etcdctl", Etcd, Harness, &["ctl"]),
    suite("gateway", Etcd, Harness, Some(&["gateway"]), &["gateway", "--requests", "8000"]),
    suite(
        "silent connections",
        Etcd,
        Harness,
        Some(&["silent", "--connections", "2000"]),
        &["silent", "--connections", "9900"],
    ),
    suite(
        "bench, short",
        Etcd,
        Harness,
        Some(&["bench", "--row=get", "--rounds=1", "--seconds=0.4", "--keys=20000"]),
        &["bench", "--rounds=1", "--seconds=1", "--keys=100000"],
    ),
    suite(
        "crash rounds",
        Etcd,
        Harness,
        Some(&["rounds", "--rounds", "20"]),
        &["rounds", "--rounds", "300"],
    ),
    suite("known faults", OldEtcd, Harness, Some(&["known-faults", "--short"]), &["known-faults"]),
    suite("member drills", Etcd, Harness, Some(&["drills"]), &["drills", "--drills", "200"]),
    suite("fuzz", Etcd, Package("engram-fuzz"), Some(&["--seconds", "2"]), &["--seconds", "300"]),
    // Some seeds run twice and must go the same way.
    suite(
        "simulation",
        Etcd,
        Package("engram-sim"),
        Some(&["--seeds", "10", "--twice", "2"]),
        &["--seeds", "500", "--twice", "50"],
    ),
    // Builds the simulation once more, from a copy of the source.
    suite("planted bugs", Etcd, Xtask, None, &["planted"]),
    short("metrics", Prometheus, Harness, &["metrics"]),
    suite(
        "dashboard and alerts",
        Prometheus,
        Runner::Script,
        None,
        &["jepsen-like-tests/monitoring/check.py"],
    ),
    suite("console", Etcd, Runner::Script, None, &["jepsen-like-tests/console/run.sh"]),
    suite("clients", Clients, Harness, Some(&["clients", "--except", "Rust"]), &["clients"]),
    short(
        "packages, unpacked",
        Kubectl,
        Runner::Script,
        &["jepsen-like-tests/packages/unpacked.sh"],
    ),
    suite(
        "packages, Debian",
        Kubectl,
        Runner::Script,
        None,
        &["jepsen-like-tests/packages/debian.sh"],
    ),
    suite(
        "packages, image",
        Kubectl,
        Runner::Script,
        None,
        &["jepsen-like-tests/packages/image.sh"],
    ),
    suite(
        "packages, nodes",
        Kubernetes,
        Runner::Script,
        None,
        &["jepsen-like-tests/packages/nodes.sh"],
    ),
    suite(
        "cargo install",
        Kubectl,
        Runner::Script,
        None,
        &["jepsen-like-tests/packages/cargo-install.sh"],
    ),
    suite(
        "extreme values",
        Etcd,
        Runner::Kubernetes,
        Some(&["extremes", "--sample", "600"]),
        &["extremes"],
    ),
    suite("request cost", Kubernetes, Runner::Kubernetes, None, &["cost"]),
    // What the pages show is done with kubectl.
    short("documents", Kubectl, Xtask, &["readme"]),
    suite(
        "Kubernetes conversations",
        Kubernetes,
        Runner::Kubernetes,
        None,
        &["diff", "--random", "8000"],
    ),
    suite(
        "Kubernetes conversations in protobuf",
        Kubernetes,
        Runner::Kubernetes,
        None,
        &["diff", "--protobuf", "--random", "2000"],
    ),
    suite("Kubernetes door", Kubernetes, Runner::Kubernetes, None, &["door"]),
    short("Kubernetes bad input", Kubernetes, Runner::Kubernetes, &["bad-input"]),
    suite(
        "Kubernetes webhooks",
        Kubernetes,
        Runner::Kubernetes,
        Some(&["webhooks"]),
        &["webhooks", "--random", "300"],
    ),
    short("Kubernetes recorded answers", Kubernetes, Runner::Kubernetes, &["record", "--check"]),
    suite("kubectl transcripts", Kubernetes, Runner::Kubernetes, None, &["kubectl"]),
    suite("ecosystem", Ecosystem, Runner::Kubernetes, None, &["ecosystem"]),
    suite("envtest", Etcd, Runner::Script, None, &["jepsen-like-tests/ecosystem/envtest/run.sh"]),
    suite("take-over", Ecosystem, Runner::Kubernetes, None, &["take-over"]),
    suite("swap cells", Kubernetes, Runner::Kubernetes, None, &["swap"]),
    suite(
        "controller scenarios",
        Kubernetes,
        Runner::Kubernetes,
        Some(&["controllers", "--sample"]),
        &["controllers", "--random", "130"],
    ),
    suite(
        "controllers with faults",
        Kubernetes,
        Runner::Kubernetes,
        None,
        // An address that a fault leaves without its Service is freed after 90 s.
        &["controllers", "--faults", "--random", "40", "--patience", "150"],
    ),
    suite(
        "one node",
        Kubernetes,
        Runner::Script,
        None,
        &["jepsen-like-tests/cluster/node/one-machine.sh"],
    ),
    suite(
        "two nodes",
        Kubernetes,
        Runner::Script,
        None,
        &["jepsen-like-tests/cluster/node/two-machines.sh"],
    ),
    suite(
        "node faults",
        Kubernetes,
        Runner::Script,
        None,
        &["jepsen-like-tests/cluster/node/faults.sh"],
    ),
    suite(
        "node footprint",
        Kubernetes,
        Runner::Script,
        None,
        &["jepsen-like-tests/cluster/node/footprint.sh"],
    ),
    suite(
        "containers",
        Kubernetes,
        Runner::Script,
        Some(&["jepsen-like-tests/cluster/node/sample.sh"]),
        &["jepsen-like-tests/cluster/node/sample.sh"],
    ),
    suite("streams", Kubernetes, Runner::Script, None, &["jepsen-like-tests/cluster/streams.sh"]),
    suite(
        "pages with containers",
        Kubernetes,
        Runner::Script,
        None,
        &["jepsen-like-tests/cluster/pages.sh"],
    ),
    suite("walk", Kubernetes, Runner::Kubernetes, None, &["walk"]),
    suite("control plane", Kubernetes, Runner::Kubernetes, None, &["control-plane"]),
];

impl Suite {
    /// The stage to run; none where this extent leaves the suite out.
    pub(crate) fn stage(
        &self,
        root: &Path,
        target: &Path,
        extent: Extent,
    ) -> Result<Option<Stage>> {
        let arguments = if extent == Extent::Whole { Some(self.whole) } else { self.sample };
        let Some(arguments) = arguments else { return Ok(None) };
        let program = match self.runner {
            Runner::Harness => built(target, "engram-harness"),
            Runner::Kubernetes => built(target, "engram-kubernetes"),
            Runner::Script => PathBuf::from("env"),
            Runner::Xtask => std::env::current_exe().context("finding xtask itself")?,
            Runner::Package(program) => {
                // With the features of `cargo test`, so that what it compiled serves here too.
                let build =
                    ["build", "--quiet", "--locked", "--workspace", "--tests", "--bin", program];
                ensure!(plain(root, "cargo", &build)?, "{program} did not build");
                target.join("debug").join(program)
            }
        };
        Ok(Some(Stage::program(self.name, &program, arguments)))
    }

    /// Whether no other suite may run at the same time: it measures, or opens thousands of ports.
    pub(crate) fn runs_alone(&self) -> bool {
        matches!(self.whole[0], "bench" | "cost" | "silent")
    }

    /// Whether `make long PART=…` means this suite.
    pub(crate) fn is_called(&self, part: &str) -> bool {
        self.name.to_lowercase().contains(&part.to_lowercase())
    }
}

/// A program of the suites, built beside the binary.
pub(crate) fn built(target: &Path, program: &str) -> PathBuf {
    target.join(super::PROFILE).join(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_no_other_suite_than_the_whole() {
        for suite in SUITES {
            let first = suite.sample.map(|sample| sample[0]);
            assert!(first.is_none_or(|first| first == suite.whole[0]), "{}", suite.name);
        }
    }

    #[test]
    fn a_part_is_found_by_any_of_its_words() {
        let called =
            |part| SUITES.iter().filter(|it| it.is_called(part)).map(|it| it.name).collect();
        let drills: Vec<&str> = called("drills");
        assert_eq!(drills, ["member drills"]);
        let differential: Vec<&str> = called("Differential");
        assert_eq!(differential, ["differential, keys", "differential"]);
    }
}
