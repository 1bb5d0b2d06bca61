//! Tests that every RPC of the server, and every promise in the documentation, has a checker.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use engram_sim::{Feature, RunOutcome, Settings, rpc_name, run};
use server::methods::METHODS;

/// An RPC that cannot succeed in a simulation, and the test that checks it instead.
struct CheckedElsewhere {
    rpc: &'static str,
    reason: &'static str,
    file: &'static str,
    test: &'static str,
}

const CHECKED_ELSEWHERE: [CheckedElsewhere; 3] = [
    CheckedElsewhere {
        rpc: "Auth/Authenticate",
        reason: "salts and tokens come from the system's random source, and not from the seed",
        file: "server/tests/services/auth.rs",
        test: "fn authenticate_returns_a_valid_token_for_the_correct_password(",
    },
    CheckedElsewhere {
        rpc: "Maintenance/Snapshot",
        reason: "a thread writes the file, and blocks until the client reads it",
        file: "server/tests/services/snapshot.rs",
        test: "fn a_snapshot_is_a_valid_etcd_database_with_history_leases_and_members(",
    },
    CheckedElsewhere {
        rpc: "Admin/Versions",
        reason: "it reads an archive, which has its own threads, files and clock",
        file: "jepsen-like-tests/store/console/kubernetes.js",
        test: "the history shows authors and differences, and hides Secrets",
    },
];

/// The features that add clients. A spare adds a promotion, and distances make a run cheaper.
const CLIENTS: [Feature; 12] = [
    Feature::Compactions,
    Feature::Ranges,
    Feature::Locks,
    Feature::WatchStreams,
    Feature::Inspections,
    Feature::Users,
    Feature::RateLimits,
    Feature::Joins,
    Feature::Updates,
    Feature::Transfers,
    Feature::Spares,
    Feature::Distances,
];

fn read(path: impl AsRef<Path>) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

#[test]
fn runs_compare_a_response_of_every_rpc_with_a_model() {
    assert_every_rpc_is_checked(&CLIENTS, 2, |outcome| &outcome.checked_rpcs);
}

#[test]
fn runs_compare_a_response_of_every_rpc_at_the_source_of_a_move() {
    let features = [&CLIENTS[..], &[Feature::Moves]].concat();
    // This is the first seed that changes users at the source.
    assert_every_rpc_is_checked(&features, 8, |outcome| &outcome.checked_source_rpcs);
}

fn assert_every_rpc_is_checked(
    features: &[Feature],
    first_seed: u64,
    checked: impl Fn(&RunOutcome) -> &BTreeMap<&'static str, u64>,
) {
    let mut unchecked = BTreeSet::from_iter(METHODS.iter().map(rpc_name));
    for CheckedElsewhere { rpc, reason, file, test } in CHECKED_ELSEWHERE {
        assert!(unchecked.remove(rpc), "the server has no method {rpc}");
        assert!(read(file).contains(test), "{rpc} needs a test in {file}, because {reason}");
    }
    for seed in first_seed..first_seed + 9 {
        let outcome = run(&Settings::only(seed, features));
        assert_eq!(outcome.findings, Vec::<String>::new(), "seed {seed}: {}", outcome.plan);
        unchecked.retain(|rpc| !checked(&outcome).contains_key(rpc.as_str()));
        if unchecked.is_empty() {
            break;
        }
        println!("unchecked after seed {seed}: {unchecked:?}");
    }
    assert!(unchecked.is_empty(), "no run has checked a successful response of {unchecked:?}");
}

/// A promise ends with links such as `[locks]`, which the page defines as
/// `[locks]: PATH "FUNCTION"`.
#[test]
fn every_promise_names_a_checker_that_exists() {
    let page = read("docs/concepts/guarantees.md");
    let mut links = Vec::new();
    for (name, target) in page.lines().filter_map(|line| line.strip_prefix('[')?.split_once("]: "))
    {
        let (file, function) = target.split_once(' ').expect("a file and a function");
        let source = read(Path::new("docs/concepts").join(file));
        let function = format!("fn {}(", function.trim_matches('"'));
        assert!(source.contains(&function), "{file} has no {function}");
        links.push(format!("[{name}]"));
    }
    for item in page.split("\n- ").skip(1) {
        let promise = item.split("\n\n").next().unwrap_or_default();
        let is_named = links.iter().any(|link| promise.contains(link));
        assert!(is_named || promise.contains("(No checker"), "no checker is named for: {promise}");
    }
}
