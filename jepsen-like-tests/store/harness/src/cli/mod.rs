//! The command line of `engram-harness`, with one subcommand per suite. This module belongs to the
//! binary, and not to the library.
//!
//! Must not know: how a suite works.

pub(crate) mod suites;

use clap::{Parser, Subcommand};
use engram_harness::{check, diff, drills};

/// The number of random calls in a full run of the `auth` suite.
const AUTH_REQUESTS: u64 = 600;

/// Injects faults into clusters of real binaries and checks what their clients observed.
#[derive(Debug, Parser)]
#[command(name = "engram-harness")]
pub(crate) struct HarnessArguments {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Check any etcd v3 cluster: either start one locally and inject faults, or use a running one.
    #[command(after_help = check::CHECK_HELP)]
    Check(Box<check::CheckArguments>),
    /// Serve empty responses to gRPC calls, to measure the upper bound of server performance.
    #[command(hide = true)]
    Floor {
        /// The loopback port to listen on.
        #[arg(long)]
        port: u16,
    },
    #[command(flatten)]
    Suite(Suite),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Suite {
    /// Send the same random request sequences to etcd and Engram, and compare the responses.
    Diff {
        /// The seed of the first request sequence.
        #[arg(long, default_value_t = diff::STANDARD_SEED)]
        seed: u64,
        /// The number of request sequences per configuration. Each uses the next seed and fresh
        /// servers.
        #[arg(long, default_value_t = 1)]
        conversations: u64,
        /// The number of requests in each sequence.
        #[arg(long, default_value_t = diff::STANDARD_REQUESTS)]
        requests: u64,
        #[command(flatten)]
        wanted: diff::cells::CellFilter,
    },
    /// Compare the responses of etcd and Engram with authentication enabled.
    Auth {
        /// The seed of the random calls.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The number of random calls after the scripted ones in each sequence. Below the default,
        /// only some JWT signing methods are tested.
        #[arg(long, default_value_t = AUTH_REQUESTS)]
        requests: u64,
    },
    /// Send invalid input to etcd and to Engram.
    BadInput {
        /// Multiply the floods, connections and bit flips by this factor, relative to `make test`.
        #[arg(long, default_value_t = 1)]
        scale: u32,
        /// Run only the parts whose name contains this text.
        #[arg(long)]
        only: Option<String>,
        /// Print the documentation page that lists the cases, without running them.
        #[arg(long)]
        page: bool,
    },
    /// Run the same command lines with `engram ctl` and etcdctl, and compare the output.
    Ctl,
    /// Compare Engram's JSON gateway, HTTP pages and gRPC framing with etcd's.
    Gateway {
        /// The seed of the random requests.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The number of random requests.
        #[arg(long, default_value_t = 800)]
        requests: u64,
    },
    /// Evaluate etcd's alerts and dashboards with a real Prometheus that scrapes three members.
    Metrics {
        /// The path of the Prometheus binary; by default, where `make fetch` puts it.
        #[arg(long)]
        prometheus: Option<std::path::PathBuf>,
    },
    /// Run the scenarios of `check` on an etcd with known bugs, on unmodified etcd and on Engram.
    KnownFaults {
        /// Run only the fastest scenarios.
        #[arg(long)]
        short: bool,
    },
    /// Move from etcd to Engram and back under a checked load, first without and then with faults.
    Moves {
        /// The releases of etcd.
        #[arg(long, value_delimiter = ',', default_value = "3.4,3.5,3.6,3.7")]
        from: Vec<String>,
        /// The seed of the faults and the load.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The number of moves from each release.
        #[arg(long, default_value_t = 2)]
        rounds: u64,
    },
    /// Test the history checkers on etcd and Engram, against Porcupine and with faulty clients.
    Histories {
        /// The seed of the faults, the load and the mutations.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// How many rounds with a fault are recorded on each server.
        #[arg(long, default_value_t = 2)]
        rounds: u64,
    },
    /// Run unmodified client libraries against etcd and Engram.
    Clients {
        /// Run only the libraries whose name contains this text.
        #[arg(long)]
        only: Option<String>,
        /// Skip the libraries whose name contains this text.
        #[arg(long)]
        except: Option<String>,
    },
    /// Run the same etcdctl command lines against etcd and Engram.
    Etcdctl {
        /// Run only the sections whose name contains this text.
        #[arg(long)]
        only: Option<String>,
    },
    /// Inject overlapping faults into a three-member cluster under load, round by round.
    Rounds(check::crash_rounds::RoundsArguments),
    /// Move data between etcd and Engram through snapshots and data directories, and copy a running
    /// etcd.
    Snapshots {
        /// The seed of the generated data.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The number of keys to generate.
        #[arg(long, default_value_t = 300)]
        keys: u64,
    },
    #[command(flatten)]
    Drills(DrillSuite),
    /// Open many connections that send nothing, over TCP and over TLS.
    Silent {
        /// The number of connections of each kind.
        #[arg(long, default_value_t = 10_000)]
        connections: usize,
    },
    /// Benchmark Engram against etcd.
    Bench {
        /// Run only the rows whose name contains each of these words, and none of those with a `-`.
        #[arg(long, allow_hyphen_values = true)]
        row: Option<String>,
        /// Run this binary of Engram, such as an earlier release, in place of etcd.
        #[arg(long)]
        baseline: Option<std::path::PathBuf>,
        /// The length of each measurement window, in seconds.
        #[arg(long, default_value_t = 5.0)]
        seconds: f64,
        /// The number of measurement windows per server.
        #[arg(long, default_value_t = 3)]
        rounds: usize,
        /// The number of keys in a large store. The sizes of the other stores follow from it.
        #[arg(long, default_value_t = 1_000_000)]
        keys: u64,
        /// How long a server must have written nothing to count as idle, in seconds.
        #[arg(long, default_value_t = 35.0)]
        rest_seconds: f64,
        /// Fail unless put throughput with 64 clients is at least this many times etcd's.
        #[arg(long)]
        put_ratio_min: Option<f64>,
        /// Fail unless paginated reads are at least this many times as fast as etcd's.
        #[arg(long)]
        page_ratio_min: Option<f64>,
        /// Fail if a row is worse than etcd's by more than its spread.
        #[arg(long)]
        fail_if_behind: bool,
    },
}

/// The suites that work on the members of one cluster under load.
#[derive(Debug, Subcommand)]
pub(crate) enum DrillSuite {
    /// Add, promote, replace, remove and move members under load, one operation per drill.
    Drills {
        /// The seed of the drills and the load.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The number of drills.
        #[arg(long, default_value_t = 8)]
        drills: u64,
    },
    /// Transfer the leadership repeatedly while members are paused.
    Transfers {
        /// The seed of the pauses and the load.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The number of leadership transfers.
        #[arg(long, default_value_t = 100)]
        transfers: u64,
    },
    /// Partition three members partly or in one direction; the majority must serve.
    Partitions {
        /// The seed of the load.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The number of partitions. The eight kinds of partition are used in turn.
        #[arg(long, default_value_t = 8)]
        partitions: u64,
    },
    /// Cut the power of members on real file systems during each activity; needs root.
    PowerLoss(drills::power_loss::PowerLossArguments),
    /// Make disks hang or slow, flip bits and make clocks jump under load; needs root.
    MachineFaults {
        /// The seed of the faults and the load.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// How often each fault is repeated.
        #[arg(long, default_value_t = 1)]
        rounds: u64,
    },
    /// Upgrade a cluster of an earlier release, member by member, under load.
    Upgrade {
        /// The seed of the load.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The `engram` binary of the earlier release; by default, where `make fetch` puts it.
        #[arg(long)]
        from: Option<std::path::PathBuf>,
    },
}
