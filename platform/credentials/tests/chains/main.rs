//! Compares the verifier with Go's `crypto/x509` on the chains that the Go program in this
//! directory generates.
//!
//! `CHAINS_SEED` and `CHAINS_COUNT` override the default seed and number of chains.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use credentials::{Purpose, ServerTrust, TrustedCertificates};
use engram_credentials as credentials;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use serde_json::Value;

/// Returns whether Engram may reject a chain that Go accepts, for a reason that ADR 23 lists.
fn may_be_stricter(case: &Value, topics: &[&str]) -> bool {
    const MAPPED_IPV4: &str = "871000000000000000000000ffff";
    let has_mapped_address = texts(&case["chain"]).any(|hex| hex.contains(MAPPED_IPV4));
    topics.contains(&"damage") || (topics.contains(&"name constraints") && has_mapped_address)
}

/// Returns whether Go rejects a chain only since 1.27, so that Engram may accept it (ADR 23).
fn may_be_accepted(case: &Value) -> bool {
    case["error"] == "x509: SAN iPAddress contains IPv4-mapped IPv6 address"
}

fn generate() -> Vec<Value> {
    let setting = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let output = Command::new("go")
        .args(["-C", "tests/chains", "run", "."])
        .args([setting("CHAINS_SEED", "1"), setting("CHAINS_COUNT", "3000")])
        .env("CGO_ENABLED", "0")
        .env_remove("GODEBUG")
        .output()
        .expect("Go is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).expect("JSON");
    lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().expect("a list").iter().map(|text| text.as_str().expect("a string"))
}

fn certificates(list: &Value) -> Vec<CertificateDer<'static>> {
    let decode = |hex: &str| {
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex digits");
        (0..hex.len()).step_by(2).map(byte).collect::<Vec<u8>>().into()
    };
    texts(list).map(decode).collect()
}

fn verify(case: &Value) -> Result<(), rustls::Error> {
    let cas = TrustedCertificates::new(&certificates(&case["roots"]));
    let chain = certificates(&case["chain"]);
    let (leaf, intermediates) = chain.split_first().expect("a leaf");
    let now =
        UnixTime::since_unix_epoch(Duration::from_secs(case["now"].as_u64().expect("a time")));
    match case["host"].as_str().expect("a string") {
        "" => Ok(cas.verify(leaf, intermediates, Purpose::Client, now).map(drop)?),
        host => {
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let host = ServerName::try_from(host).expect("a host");
            let trust = ServerTrust::from_cas(provider, cas);
            trust.verify_server_cert(leaf, intermediates, &host, &[], now).map(drop)
        }
    }
}

#[test]
#[ignore = "needs go"]
fn chains_are_accepted_and_rejected_as_by_go() {
    let (cases, mut differences) = (generate(), Vec::new());
    // The numbers of rejected and accepted chains per topic, counting only chains with a single
    // topic.
    let mut verdicts: BTreeMap<&str, [usize; 2]> = BTreeMap::new();
    for case in &cases {
        let (verdict, go_accepts) = (verify(case), case["error"] == "");
        let topics: Vec<&str> = texts(&case["topics"]).collect();
        let may_differ =
            if go_accepts { may_be_stricter(case, &topics) } else { may_be_accepted(case) };
        if verdict.is_ok() != go_accepts && !may_differ {
            differences.push(format!("Engram: {verdict:?}; Go: {case}"));
        }
        if let [topic] = topics[..] {
            verdicts.entry(topic).or_default()[usize::from(verdict.is_ok())] += 1;
        }
    }
    let first = differences[..differences.len().min(10)].join("\n");
    assert!(differences.is_empty(), "{} verdicts differ:\n{first}", differences.len());
    println!("rejected and accepted: {verdicts:?}");
    assert_eq!(verdicts.len(), 17, "{verdicts:?}");
    assert!(verdicts.values().flatten().all(|count| *count > 0), "{verdicts:?}");
}
