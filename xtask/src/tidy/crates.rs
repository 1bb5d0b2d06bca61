//! The crates of the workspace, and their dependencies on each other.
//!
//! Invariant: every dependency between workspace crates is listed here, so a new dependency
//! changes this file and is seen in review. The tables in `docs/ARCHITECTURE.md` are generated
//! from this file.

/// A crate of the workspace.
#[derive(Debug)]
pub(crate) struct Crate {
    /// The name other crates use in code (`store::Revision`).
    pub(crate) name: &'static str,
    /// The package's name.
    pub(crate) package: &'static str,
    /// The folder, from the root of the repository.
    pub(crate) folder: &'static str,
    /// A one-line description of the crate.
    pub(crate) is: &'static str,
    /// The workspace crates that this crate may use.
    pub(crate) uses: &'static [&'static str],
    /// The additional workspace crates that its tests may use.
    pub(crate) tests_use: &'static [&'static str],
}

/// All crates of the workspace, lowest layer first.
pub(crate) const CRATES: &[Crate] = &[
    Crate {
        name: "proto",
        package: "engram-proto",
        folder: "proto/messages",
        is: "protobuf messages for the network, the log and the disk; etcd's error codes",
        uses: &[],
        tests_use: &[],
    },
    Crate {
        name: "services",
        package: "engram-services",
        folder: "proto/services",
        is: "the generated gRPC service traits and clients",
        uses: &["proto"],
        tests_use: &[],
    },
    Crate {
        name: "go_text",
        package: "engram-go-text",
        folder: "proto/go-text",
        is: "durations and quoted strings in the text forms of Go",
        uses: &[],
        tests_use: &[],
    },
    Crate {
        name: "store",
        package: "engram-store",
        folder: "store",
        is: "the deterministic state: applies a batch at a log id, serves reads at a revision",
        uses: &["proto"],
        tests_use: &[],
    },
    Crate {
        name: "store_rocks",
        package: "engram-store-rocks",
        folder: "store/rocks",
        is: "the RocksDB engine under the store",
        uses: &["store"],
        tests_use: &["proto"],
    },
    Crate {
        name: "bbolt",
        package: "engram-bbolt",
        folder: "store/bbolt",
        is: "etcd's database file: bbolt's pages and buckets, read and written, and its rows",
        uses: &["proto"],
        tests_use: &[],
    },
    Crate {
        name: "etcd_wal",
        package: "engram-etcd-wal",
        folder: "store/wal",
        is: "etcd's Raft log on disk: reads its files and converts its entries to commands",
        uses: &["proto"],
        tests_use: &[],
    },
    Crate {
        name: "raft",
        package: "engram-raft",
        folder: "raft",
        is: "agrees on the order of commands, makes the log durable, feeds the store",
        uses: &["proto", "store"],
        tests_use: &[],
    },
    Crate {
        name: "raft_transport",
        package: "engram-raft-transport",
        folder: "raft/transport",
        is: "the peer transport over tonic",
        uses: &["proto", "services", "raft"],
        tests_use: &["store"],
    },
    Crate {
        name: "watch",
        package: "engram-watch",
        folder: "watch",
        is: "turns applied events into ordered, gap-free streams for watchers",
        uses: &["proto", "store"],
        tests_use: &[],
    },
    Crate {
        name: "accept",
        package: "engram-accept",
        folder: "accept",
        is: "the accept loop of the servers, with its limit on open connections",
        uses: &[],
        tests_use: &[],
    },
    Crate {
        name: "server",
        package: "engram-server",
        folder: "server",
        is: "a member's API: gRPC services, gateway, console, metrics, timers, configuration",
        uses: &[
            "go_text",
            "proto",
            "services",
            "store",
            "bbolt",
            "raft",
            "watch",
            "accept",
            "credentials",
        ],
        tests_use: &[],
    },
    Crate {
        name: "values",
        package: "engram-values",
        folder: "objects/values",
        is: "the value languages of Kubernetes, for server and clients: quantities, times, selectors",
        uses: &["go_text"],
        tests_use: &[],
    },
    Crate {
        name: "cel_rules",
        package: "engram-cel",
        folder: "objects/cel",
        is: "the expression language of rules and policies: checked, priced, evaluated on JSON",
        uses: &["values"],
        tests_use: &["programs"],
    },
    Crate {
        name: "schema",
        package: "engram-schema",
        folder: "objects/schema",
        is: "the schema of Kubernetes' kinds, and the codecs and patches that it drives",
        uses: &["values"],
        tests_use: &["programs"],
    },
    Crate {
        name: "credentials",
        package: "engram-credentials",
        folder: "objects/credentials",
        is: "keys, tokens and certificates: read, signed and checked",
        uses: &[],
        tests_use: &[],
    },
    Crate {
        name: "api_base",
        package: "engram-api-base",
        folder: "objects/api-base",
        is: "the building blocks of the API server: errors, validation, tables, access, outgoing calls",
        uses: &["values", "schema", "credentials"],
        tests_use: &[],
    },
    Crate {
        name: "api_storage",
        package: "engram-api-storage",
        folder: "objects/api-storage",
        is: "Kubernetes objects in the etcd service: storage, encryption at rest, watch cache",
        uses: &["values", "schema", "credentials", "proto", "services", "api_base"],
        tests_use: &["programs"],
    },
    Crate {
        name: "apiserver",
        package: "engram-apiserver",
        folder: "objects/apiserver",
        is: "the Kubernetes API over HTTPS: filters, handlers, aggregation, startup",
        uses: &[
            "values",
            "cel_rules",
            "schema",
            "credentials",
            "accept",
            "api_base",
            "api_storage",
        ],
        tests_use: &[],
    },
    Crate {
        name: "controller_runtime",
        package: "engram-controller-runtime",
        folder: "objects/controller-runtime",
        is: "the API client, informers, work queues and leader election that controllers share",
        uses: &["values", "credentials"],
        tests_use: &[],
    },
    Crate {
        name: "scheduler",
        package: "engram-scheduler",
        folder: "objects/scheduler",
        is: "assigns pods to nodes",
        uses: &["values", "cel_rules", "controller_runtime"],
        tests_use: &[],
    },
    Crate {
        name: "simulated_nodes",
        package: "engram-simulated-nodes",
        folder: "objects/simulated-nodes",
        is: "nodes that run pods without containers",
        uses: &["values", "controller_runtime"],
        tests_use: &[],
    },
    Crate {
        name: "controllers",
        package: "engram-controllers",
        folder: "objects/controllers",
        is: "Kubernetes' controllers, and the manager that runs them and the two above",
        uses: &[
            "values",
            "cel_rules",
            "credentials",
            "controller_runtime",
            "scheduler",
            "simulated_nodes",
        ],
        tests_use: &["programs"],
    },
    Crate {
        name: "cluster_tools",
        package: "engram-cluster-tools",
        folder: "cluster-tools",
        is: "`engram ctl`, `util` and `bench`",
        uses: &[
            "go_text",
            "proto",
            "services",
            "store",
            "bbolt",
            "etcd_wal",
            "raft",
            "credentials",
        ],
        tests_use: &[],
    },
    Crate {
        name: "engram",
        package: "engram",
        folder: "engram",
        is: "the one binary: picks engine, runtime and transport, and wires them",
        uses: &[
            "go_text",
            "proto",
            "services",
            "store",
            "store_rocks",
            "bbolt",
            "raft",
            "raft_transport",
            "watch",
            "accept",
            "server",
            "api_storage",
            "apiserver",
            "controller_runtime",
            "scheduler",
            "controllers",
            "credentials",
            "cluster_tools",
        ],
        tests_use: &["programs", "kubernetes_harness"],
    },
    Crate {
        name: "programs",
        package: "engram-programs",
        folder: "jepsen-like-tests/programs",
        is: "finds the programs that tests drive, starts and stops them",
        uses: &[],
        tests_use: &[],
    },
    Crate {
        name: "checkers",
        package: "engram-checkers",
        folder: "jepsen-like-tests/checkers",
        is: "checks client and watch histories: linearizability, revisions, gap-free watches",
        uses: &[],
        tests_use: &[],
    },
    Crate {
        name: "sim",
        package: "engram-sim",
        folder: "jepsen-like-tests/sim",
        is: "breaks a whole cluster from inside one seeded process",
        uses: &["checkers", "proto", "services", "store", "raft", "watch", "server"],
        tests_use: &[],
    },
    Crate {
        name: "harness",
        package: "engram-harness",
        folder: "jepsen-like-tests/harness",
        is: "breaks clusters of real binaries from outside and checks their histories",
        uses: &["programs", "checkers", "credentials", "proto", "services"],
        tests_use: &[],
    },
    Crate {
        name: "kubernetes_harness",
        package: "engram-kubernetes-harness",
        folder: "jepsen-like-tests/kubernetes",
        is: "compares the control plane with the real Kubernetes programs",
        uses: &["programs", "schema", "credentials"],
        tests_use: &[],
    },
    Crate {
        name: "fuzz",
        package: "engram-fuzz",
        folder: "jepsen-like-tests/fuzz",
        is: "fuzzes the parsers of requests and files",
        uses: &["programs", "proto", "store", "bbolt", "etcd_wal", "raft", "server"],
        tests_use: &[],
    },
    Crate {
        name: "xtask",
        package: "xtask",
        folder: "xtask",
        is: "checks dependencies, the style limits and the generated files; runs the suites",
        uses: &["programs"],
        tests_use: &[],
    },
];

/// Returns the innermost crate whose folder contains the file.
pub(crate) fn crate_of(path: &str) -> Option<&'static Crate> {
    CRATES
        .iter()
        .filter(|krate| path.strip_prefix(krate.folder).is_some_and(|rest| rest.starts_with('/')))
        .max_by_key(|krate| krate.folder.len())
}

/// Returns the crate with this package name.
pub(crate) fn crate_named(package: &str) -> Option<&'static Crate> {
    CRATES.iter().find(|krate| krate.package == package)
}
