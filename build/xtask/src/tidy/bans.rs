//! Calls that a crate must not make, and the few files (the seams) that may make them.
//!
//! The four seams are the clock, randomness, the disk (engine and log files) and the transport. No
//! other code may read the time, random numbers or the disk, or a cluster could not run
//! deterministically in one process. Every file listed here needs a stated reason.

use super::Rule;
use super::layers::API_CLIENTS;

/// A family of paths that crates must not name.
#[derive(Debug)]
pub(crate) struct Ban {
    /// The rule that a violation is reported under.
    pub(crate) rule: Rule,
    /// The folders of the crates to which the ban applies.
    pub(crate) crates: &'static [&'static str],
    /// The banned paths. Each also bans every item below it. A final `::` spares variables.
    pub(crate) paths: &'static [&'static str],
    /// The files of those crates that are exempt from the ban: the seams.
    pub(crate) seams: &'static [&'static str],
    /// Whether the tests of those crates are exempt from the ban.
    pub(crate) allowed_in_tests: bool,
    /// The reason for the ban, and the alternative to use.
    pub(crate) reason: &'static str,
}

/// Crates whose code runs inside a simulated member.
const SIMULATED: &[&str] = &[
    "proto/messages",
    "proto/raft",
    "store",
    "raft",
    "watch",
    "server",
    "server/follow",
    "jepsen-like-tests/sim",
];

/// Every ban.
pub(crate) const BANS: &[Ban] = &[
    Ban {
        rule: Rule::Clock,
        crates: SIMULATED,
        // tokio's time is allowed, because the simulation pauses its runtime and advances virtual
        // time.
        paths: &["std::time::Instant::now", "std::time::SystemTime", "std::time::UNIX_EPOCH"],
        // The last two files only measure durations for metrics; no decision depends on them.
        seams: &["server/src/clock.rs", "raft/src/log/drive.rs", "raft/src/apply/task.rs"],
        allowed_in_tests: true,
        reason: "time is read through the Clock seam",
    },
    Ban {
        rule: Rule::Clock,
        crates: API_CLIENTS,
        paths: &["jiff::Timestamp::now", "jiff::Zoned::now"],
        seams: &["objects/controller-runtime/src/clock.rs"],
        allowed_in_tests: true,
        reason: "the date is read from the context's Clock, which tests control",
    },
    Ban {
        rule: Rule::Randomness,
        crates: SIMULATED,
        paths: &[
            "rand::rng",
            "rand::random",
            "rand::make_rng",
            "rand::rngs::SysRng",
            "rand::rngs::ThreadRng",
            "getrandom",
            "std::collections::hash_map::RandomState",
            "std::hash::RandomState",
        ],
        // Secrets need real randomness and must not be derived from a seed.
        seams: &["server/src/random.rs"],
        allowed_in_tests: false,
        reason: "randomness comes from the Rng seam, which is seeded",
    },
    Ban {
        rule: Rule::Randomness,
        crates: &["raft", "server"],
        paths: &["tokio::spawn", "tokio::task::spawn"],
        // All but the first of these files need sockets, so the simulation does not run them.
        seams: &[
            "raft/src/runtime/tasks.rs",
            "server/src/api/http/remote_console.rs",
            "server/src/api/listeners/accept.rs",
            "server/src/api/listeners/http2/mod.rs",
            "server/src/spans/mod.rs",
        ],
        allowed_in_tests: true,
        reason: "tasks are spawned through raft::tasks, so that a seed can decide their order",
    },
    Ban {
        rule: Rule::Environment,
        crates: &[
            "proto/messages",
            "proto/raft",
            "store",
            "store/rocks",
            "raft",
            "raft/transport",
            "watch",
            "server",
        ],
        paths: &["std::env"],
        seams: &[],
        allowed_in_tests: true,
        reason: "arguments and the environment are read by the commands and passed on",
    },
    Ban {
        rule: Rule::Disk,
        crates: &[
            "proto/messages",
            "proto/raft",
            "store",
            "raft",
            "raft/transport",
            "watch",
            "server",
        ],
        paths: &["std::fs", "tokio::fs", "durable::"],
        // These files access the Raft log, the process statistics of the OS, the disk reserve, and
        // the keys, certificates and sockets in the configuration.
        seams: &[
            "raft/src/log/files.rs",
            "server/src/api/metrics/process.rs",
            "server/src/reserve.rs",
            "server/src/tls/files.rs",
            "server/src/tls/self_signed.rs",
            "server/src/api/listeners/listen.rs",
        ],
        allowed_in_tests: true,
        reason: "the disk is reached through Engine and LogFiles",
    },
    Ban {
        rule: Rule::Purity,
        crates: &["proto/messages", "proto/raft", "store"],
        paths: &["tokio", "std::thread", "std::net", "std::process", "futures", "rand"],
        seams: &[],
        allowed_in_tests: true,
        reason: "the store is pure: it gets batches and readers, and starts nothing",
    },
    Ban {
        rule: Rule::DefaultHash,
        crates: &["store"],
        paths: &["std::collections::HashMap", "std::collections::HashSet"],
        seams: &[],
        allowed_in_tests: true,
        reason: "iteration order would differ between members: use BTreeMap, BTreeSet or a sorted Vec",
    },
    Ban {
        rule: Rule::Exit,
        crates: &[
            "proto/messages",
            "proto/raft",
            "store",
            "store/rocks",
            "raft",
            "raft/transport",
            "watch",
            "server",
            "cluster-tools/ctl",
        ],
        paths: &["std::process::exit", "std::process::abort"],
        seams: &[],
        allowed_in_tests: true,
        reason: "only the binary may exit; return an error",
    },
];
