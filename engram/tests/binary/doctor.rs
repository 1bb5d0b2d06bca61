//! Tests `engram ctl doctor` against real members with faults. Its unit tests cover the tables of
//! verdicts.

use std::os::unix::fs::FileExt as _;

use proto::etcdserverpb as pb;
use rustix::process::Signal;

use crate::ctl::start_endpoint;
use crate::ctl_members::{three, until};
use crate::health::{largest_table, put_random};
use crate::support::*;

/// Runs `doctor` until, for each wanted pair, a line starts with the first text and contains the
/// second. Returns the whole output.
async fn until_reported(at: &str, wanted: &[(&str, &str)]) -> String {
    until(at, "doctor -o simple", |out| {
        let has = |(start, text): &(&str, &str)| {
            out.lines().any(|line| line.starts_with(start) && line.contains(text))
        };
        wanted.iter().all(has)
    })
    .await
}

#[tokio::test]
async fn doctor_passes_a_healthy_cluster_and_detects_a_closed_peer_port() {
    let folder = tempfile::tempdir().expect("a folder");
    let (_members, at) = three(folder.path()).await;
    // The disk of the machine that runs the test may really be slow or full.
    let passes = |line: &str| {
        line.starts_with("ok\t") || line.contains("\tdisk\t") || line.contains("\tspace\t")
    };
    let is_quiet = |out: &str| out.contains("\t4 links in use work") && out.lines().all(passes);
    until(&at, "doctor -o simple", is_quiet).await;
    let update = format!("member update n1 --peer-urls=http://127.0.0.1:{}", free_ports());
    until(&at, &update, |out| out.contains("updated")).await;
    until_reported(&at, &[("", "the peer port of n1 is closed")]).await;
}

#[tokio::test]
async fn doctor_reports_a_frozen_member_even_if_it_is_the_first_endpoint() {
    let folder = tempfile::tempdir().expect("a folder");
    let (members, at) = three(folder.path()).await;
    members[0].signal(Signal::STOP);
    let wanted = [("warning\tmembers", "n0 does not respond"), ("warning\tquorum", "2 of 3")];
    until_reported(&at, &wanted).await;
}

#[tokio::test]
async fn without_a_quorum_doctor_names_the_survivor_and_put_reports_no_leader() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut members, at) = three(folder.path()).await;
    members[0].kill().await;
    members[1].kill().await;
    let advice = ("bad\tquorum", "restart n2 once with --force-new-cluster");
    until_reported(&at, &[advice, ("bad\tleader", "none")]).await;
    let mut backoff = Backoff::start();
    loop {
        let (_, _, error) = run(&["ctl", &at, "--command-timeout=1s", "put", "k", "v"]).await;
        if error.contains("no leader") && error.contains("E-CTL-014") {
            break;
        }
        backoff.pause(&error).await;
    }
}

#[tokio::test]
async fn doctor_passes_no_check_if_no_endpoint_responds() {
    let at = format!("--endpoints=127.0.0.1:{}", free_ports());
    let (code, out, _) = run(&["ctl", &at, "doctor"]).await;
    assert!(code == 2 && !out.lines().any(|line| line.starts_with("OK")), "{code} {out}");
}

#[tokio::test]
async fn doctor_does_not_blame_certificates_because_of_a_word_in_the_endpoint() {
    let folder = tempfile::tempdir().unwrap();
    let at = format!("--endpoints=unix://{}/tls-certificate.sock", folder.path().display());
    let (code, out, _) = run(&["ctl", &at, "doctor"]).await;
    assert!(code == 2 && out.contains("tls-certificate") && !out.contains("--cacert"), "{out}");
}

#[tokio::test]
async fn a_peer_certificate_that_expires_soon_is_reported() {
    let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
    let files = Ca::new(folder.path(), "ca").sign("peer", &CertificateSpec::local("n", 1));
    let spec = MemberSpec::single(&folder.path().join("data"), port)
        .with_peer_url(&format!("https://127.0.0.1:{}", port + 1))
        .with(&format!("--peer-cert-file {}", files.cert.display()))
        .with(&format!("--peer-key-file {}", files.key.display()));
    let _member = spec.into_founder().start(engram()).await;
    let expires = |out: &str| out.contains("the peer certificate of n expires in ");
    until(&format!("--endpoints=http://127.0.0.1:{port}"), "doctor --certificate-days=40", expires)
        .await;
}

#[tokio::test]
async fn an_alarm_is_reported_with_the_name_of_its_member() {
    let (_folder, member, at) = start_endpoint().await;
    let request = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: member.ids().await.1,
        alarm: pb::AlarmType::Nospace.into(),
    };
    member.maintenance().await.alarm(request).await.expect("raised");
    until_reported(&at, &[("bad\talarms\tNOSPACE", "(default)")]).await;
    until(&at, "alarm list", |out| out.contains("NOSPACE  default")).await;
}

#[tokio::test]
async fn a_member_behind_a_port_mapping_is_examined_at_the_given_endpoint() {
    let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
    let advertised = format!("--advertise-client-urls http://127.0.0.1:{}", free_ports());
    let _member = start_member(folder.path(), port, &advertised).await;
    let wanted = [("ok\tmembers", "not at its client URL"), ("ok\tquorum", ""), ("ok\treads", "")];
    until_reported(&format!("--endpoints=127.0.0.1:{port}"), &wanted).await;
}

#[tokio::test]
async fn a_damaged_member_is_unhealthy_and_reads_go_to_another_endpoint() {
    let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
    let (data_dir, at) = (folder.path().join("damaged"), format!("--endpoints=127.0.0.1:{port}"));
    let start = || start_member(&data_dir, port, "");
    let defragment = || until(&at, "defrag", |out| out.contains("Finished"));
    let mut member = start().await;
    for number in 0..10 {
        put_random(&member, format!("key{number}")).await;
    }
    defragment().await;
    // After a restart and a rewrite of the table file, no value remains in a cache.
    member.kill().await;
    let _member = start().await;
    defragment().await;
    let table = std::fs::File::options().write(true).open(largest_table(&data_dir)).expect("open");
    table.write_all_at(b"damaged by the disk", 450_000).expect("written");

    let read = "get key --prefix --print-value-only";
    let line = format!("ctl {at} {read}");
    wait_until("the damage", async || run_line(&line).await.2.contains("damaged storage")).await;
    until(&at, "endpoint health", |out| out.contains("storage: damaged")).await;
    until_reported(&at, &[("bad\tstorage", "keep n running")]).await;

    let (_folder, other) = new_member("").await;
    other.put("key", "intact").await;
    let both = format!("{at},127.0.0.1:{}", other.port);
    until(&both, read, |out| out == "intact\n").await;
}
