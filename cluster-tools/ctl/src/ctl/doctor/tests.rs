//! Table-driven tests of the verdicts and advice that `doctor` gives for a set of observations.

use std::time::{Duration, Instant};

use proto::etcdserverpb::{HashKvResponse, Member, ResponseHeader, StatusResponse};

use super::super::observe::{ObservedError, ObservedTarget, Sample, ScrapedMetrics};
use super::certificates::{self, SeenCertificate};
use super::examination::{Examination, MemberTests};
use super::finding::{DoctorVerdict, Finding};
use crate::catalogue::Id;

const NOW_S: i64 = 1_000_000_000;
const FREE: &str = "engram_disk_available_bytes{volume=\"data\"}";

/// Returns the metrics of a healthy member. The series in `first` override the defaults.
fn metrics(id: u64, first: &str) -> ScrapedMetrics {
    // Only the leader has contacted the other members, so only it reports active peers.
    let active = u8::from(id == 1);
    ScrapedMetrics::parse(&format!(
        "{first}\nengram_build_info 1\n\
         etcd_disk_wal_fsync_duration_seconds_bucket{{le=\"0.032\"}} 100\n\
         etcd_disk_wal_fsync_duration_seconds_count 100\n\
         engram_storage_fault{{reason=\"damaged\"}} 0\n\
         engram_storage_fault{{reason=\"stalled\"}} 0\n\
         engram_disk_available_bytes{{volume=\"data\"}} 1.4e8\n\
         engram_disk_size_bytes{{volume=\"data\"}} 1.5e8\n\
         engram_disk_reserve_bytes{{volume=\"data\"}} 5e6\n\
         etcd_network_active_peers{{Local=\"{id}\",Remote=\"1\"}} {active}\n\
         etcd_network_active_peers{{Local=\"{id}\",Remote=\"2\"}} {active}\n\
         etcd_network_active_peers{{Local=\"{id}\",Remote=\"3\"}} {active}\n"
    ))
}

/// Returns the examination of a healthy cluster with the members m1 to m3 and m1 as the leader.
fn healthy() -> Examination {
    let sample = |id| Sample {
        target: ObservedTarget {
            member: Some(Member { id, name: format!("m{id}"), ..Member::default() }),
            endpoint: Some(format!("m{id}:1")),
        },
        at: Instant::now(),
        took: Duration::ZERO,
        status: Ok(StatusResponse {
            header: Some(ResponseHeader { member_id: id, ..ResponseHeader::default() }),
            leader: 1,
            raft_index: 10_000,
            raft_applied_index: 10_000,
            version: "3.7.3".into(),
            db_size_quota: 100,
            ..StatusResponse::default()
        }),
        metrics: Some(metrics(id, "")),
        clock_ahead_s: Some(0.3),
    };
    let tests = |_| MemberTests {
        read: Some(Ok(Duration::from_millis(30))),
        peer_port: Some(Ok(())),
        hash: Some(Ok(HashKvResponse::default())),
    };
    Examination {
        samples: (1..=3).map(sample).collect(),
        tests: (1..=3).map(tests).collect(),
        earlier: (10_000, Duration::from_millis(50)),
        ..Examination::default()
    }
}

fn error(id: Id) -> ObservedError {
    ObservedError { id, reason: format!("{id:?}") }
}

fn failure<T>(id: Id) -> Option<Result<T, ObservedError>> {
    Some(Err(error(id)))
}

/// Test helpers that inject faults into an examination. Members are identified by ID.
impl Examination {
    fn status(&mut self, id: usize) -> &mut StatusResponse {
        self.samples[id - 1].status.as_mut().expect("it responds")
    }

    fn set_metrics(&mut self, id: usize, series: &str) {
        self.samples[id - 1].metrics = Some(metrics(id as u64, series));
    }

    fn fail(&mut self, ids: &[usize], cause: Id) {
        for id in ids {
            let sample = &mut self.samples[id - 1];
            (sample.status, sample.metrics) = (Err(error(cause)), None);
            self.tests[id - 1] = MemberTests::default();
        }
    }

    fn lose_leader(&mut self, ids: &[usize]) {
        for id in ids {
            self.status(*id).leader = 0;
            self.status(*id).errors = vec!["etcdserver: no leader".into()];
            self.tests[id - 1].read = failure(Id::NoLeader);
        }
    }

    fn expire_peer_certificate_in(&mut self, seconds: i64) {
        let description = "the peer certificate of m2".to_owned();
        self.certificates.push(SeenCertificate { description, expires_s: Some(NOW_S + seconds) });
    }
}

type FaultSetup = fn(&mut Examination);

fn findings(fault: FaultSetup) -> Vec<Finding> {
    let mut examination = healthy();
    fault(&mut examination);
    super::run_checks(&examination, NOW_S, 30)
}

/// Asserts, for each fault, which checks need attention (each written as `verdict check`), and that
/// their output contains `text`.
fn assert_reports(cases: &[(FaultSetup, &str, &str)]) {
    for (fault, expected, text) in cases {
        let mut found = findings(*fault);
        found.retain(|it| it.verdict > DoctorVerdict::Healthy);
        let line =
            |it: &Finding| format!("{}\t{}\n", it.evidence, it.next.as_deref().unwrap_or(""));
        let lines: String = found.iter().map(line).collect();
        let checks = found.iter().map(|it| format!("{} {}", it.verdict.as_str(), it.check));
        assert_eq!(checks.collect::<Vec<_>>().join(", "), *expected, "{text}:\n{lines}");
        assert!(lines.contains(text), "{text}:\n{lines}");
        assert!(found.iter().all(|finding| finding.next.is_some()), "{lines}");
    }
}

#[test]
fn a_healthy_cluster_has_no_warning() {
    for finding in findings(|_| {}) {
        assert_eq!(finding.verdict, DoctorVerdict::Healthy, "{finding:?}");
    }
    assert_reports(&[
        (|it| it.samples.iter_mut().for_each(|sample| sample.metrics = None), "", ""),
        (|it| it.tests.iter_mut().for_each(|to| to.peer_port = failure(Id::Unreachable)), "", ""),
        (|it| it.tests[1].hash = failure(Id::Timeout), "", ""),
        (
            |it| {
                it.tests[1].hash =
                    Some(Ok(HashKvResponse { hash: 1, compact_revision: 2, ..Default::default() }))
            },
            "",
            "",
        ),
        (|it| it.status(2).raft_applied_index -= 3, "", ""),
        (|it| it.status(2).db_size = 99, "", ""),
        (|it| it.expire_peer_certificate_in(31 * 86_400), "", ""),
    ]);
}

#[test]
fn checks_that_reach_no_member_are_never_ok() {
    let all_unreachable: FaultSetup = |it| {
        it.list_error = Some(error(Id::Unreachable));
        it.fail(&[1, 2, 3], Id::Unreachable);
    };
    for finding in findings(all_unreachable) {
        assert_ne!(finding.verdict, DoctorVerdict::Healthy, "{finding:?}");
    }
    let without_metrics = findings(|it| it.samples.iter_mut().for_each(|it| it.metrics = None));
    let skipped = without_metrics.iter().filter(|it| it.verdict == DoctorVerdict::Skipped);
    assert_eq!(skipped.map(|it| it.check).collect::<Vec<_>>(), ["storage", "disk", "space"]);
}

#[test]
fn member_and_link_faults_are_reported() {
    let closed_leader_port: FaultSetup = |it| {
        it.tests[0].peer_port = failure(Id::Unreachable);
        (it.tests[1].read, it.tests[2].read) = (failure(Id::Timeout), failure(Id::Timeout));
    };
    let slow_follower: FaultSetup = |it| {
        it.status(3).raft_applied_index -= 20;
        it.earlier.1 = Duration::from_secs(3);
    };
    let cut_off: FaultSetup = |it| {
        it.lose_leader(&[3]);
        it.set_metrics(1, "etcd_network_active_peers{Local=\"1\",Remote=\"3\"} 0");
    };
    let etcd_followers: FaultSetup = |it| {
        let series = "etcd_network_active_peers{Local=\"2\",Remote=\"3\"} 0";
        it.samples[1].metrics = Some(ScrapedMetrics::parse(series));
    };
    let learner: FaultSetup = |it| {
        it.samples[2].target.member.as_mut().expect("listed").is_learner = true;
        it.tests[2] = MemberTests::default();
    };
    assert_reports(&[
        (closed_leader_port, "bad quorum, bad reads, bad links", "m2 cannot reach m1; m3 cannot"),
        (|it| it.tests[1].peer_port = failure(Id::Unreachable), "warning links", "port of m2"),
        (cut_off, "warning quorum, warning leader, bad reads, bad links", "m1 cannot reach m3"),
        (etcd_followers, "bad links", "m2 cannot reach m3"),
        (|it| it.fail(&[3], Id::Unreachable), "warning members, warning quorum", "start m3"),
        (|it| it.status(2).header = Some(ResponseHeader::default()), "bad members", "URL of m2"),
        (learner, "warning quorum, warning learners", "member promote m3"),
        (slow_follower, "warning lag", "m3 is 20 entries behind after 3.0 s"),
        (|it| it.status(2).raft_applied_index = 3000, "bad lag", "m2 is 7000 entries behind"),
        (|it| it.tests[1].read = Some(Ok(Duration::from_secs(2))), "warning reads", "m2 took 2.0"),
        (|it| it.samples[0].clock_ahead_s = Some(-90.0), "bad clocks", "m1 is 90.0 s behind"),
        (|it| it.status(2).version = "3.6.14".into(), "warning versions", "3.6.14, 3.7.3"),
        (|it| it.status(2).version = "3.5.1".into(), "bad versions", "more than one minor"),
    ]);
}

#[test]
fn disk_and_certificate_faults_are_reported() {
    let expiring_ca: FaultSetup = |it| {
        let series = "engram_certificate_expiration_timestamp_seconds";
        it.set_metrics(1, &format!("{series}{{listener=\"peer\",usage=\"ca\"}} 1.001e9"));
        it.certificates = certificates::from_metrics(&it.samples[0]);
    };
    let slow_syncs: FaultSetup =
        |it| it.set_metrics(2, "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.256\"} 110");
    let other_hash: FaultSetup =
        |it| it.tests[2].hash = Some(Ok(HashKvResponse { hash: 8, ..Default::default() }));
    let alarm: FaultSetup = |it| it.status(1).errors = vec!["memberID:2 alarm:NOSPACE ".into()];
    assert_reports(&[
        (
            |it| it.set_metrics(1, "engram_storage_fault{reason=\"damaged\"} 1"),
            "bad storage",
            "stop m1",
        ),
        (
            |it| it.set_metrics(1, "engram_storage_fault{reason=\"stalled\"} 1"),
            "bad storage",
            "hangs",
        ),
        (|it| it.tests[0].hash = failure(Id::Server), "warning hashes", "m1 could not compute"),
        (other_hash, "bad hashes", "m1 0, m2 0, m3 8"),
        (slow_syncs, "warning disk", "m2: 1 in 100 syncs take over 128 ms"),
        (|it| it.set_metrics(3, &format!("{FREE} 1.4e7")), "warning space", "of m3 has 14 MB free"),
        (|it| it.set_metrics(3, &format!("{FREE} 1e6")), "bad space", "of m3 has 1 MB free"),
        (
            |it| it.set_metrics(3, "engram_storage_fault{reason=\"full\"} 1"),
            "bad storage",
            "m3 lags, because its disk is full",
        ),
        (
            |it| it.set_metrics(3, "engram_disk_shortage{scope=\"member\"} 1"),
            "bad space",
            "m3 is short of disk space",
        ),
        (
            |it| it.set_metrics(1, "engram_disk_shortage{scope=\"cluster\"} 1"),
            "bad space",
            "no running majority has disk space",
        ),
        (|it| it.status(2).db_size_in_use = 85, "warning quota", "m2 uses 85 %"),
        (|it| (it.samples[1].metrics, it.status(2).db_size) = (None, 99), "bad quota", "99 %"),
        (alarm, "bad alarms", "NOSPACE of 2 (m2)"),
        (|it| it.expire_peer_certificate_in(3000), "bad certificates", "m2 expires in 50 minutes"),
        (expiring_ca, "warning certificates", "the peer CA of m1 expires in 11 days"),
    ]);
}

fn quorum_advice(fault: FaultSetup) -> String {
    let quorum = findings(fault).into_iter().find(|it| it.check == "quorum").expect("checked");
    assert_eq!(quorum.verdict, DoctorVerdict::Bad, "{quorum:?}");
    quorum.next.expect("advice")
}

#[test]
fn quorum_recovery_steps_are_ordered_from_harmless_to_destructive() {
    let advice = quorum_advice(|it| {
        it.fail(&[1, 2], Id::Unreachable);
        it.lose_leader(&[3]);
    });
    let steps = ["start m1, m2", "renew expired", "m3 once with --force-new-cluster", "restore"];
    assert!(steps.map(|step| advice.find(step).expect(step)).is_sorted(), "{advice}");
}

#[test]
fn nothing_destructive_is_advised_while_a_majority_runs() {
    let expired: FaultSetup = |it| {
        it.lose_leader(&[1, 2, 3]);
        it.expire_peer_certificate_in(-1);
    };
    let slow_logins: FaultSetup = |it| {
        it.fail(&[1, 2, 3], Id::Timeout);
        it.set_metrics(1, "etcd_server_has_leader 1");
    };
    let out_of_reach: FaultSetup = |it| {
        it.fail(&[1, 2, 3], Id::Unreachable);
        it.is_quorum_proven = true;
    };
    let cases: [(FaultSetup, &str); 7] = [
        (slow_logins, "enough members run"),
        (out_of_reach, "the other members run"),
        (expired, "renew the expired certificates"),
        (|it| it.lose_leader(&[1, 2, 3]), "check the network"),
        (|it| it.fail(&[1, 2, 3], Id::Tls), "--cacert"),
        (|it| it.fail(&[1, 2, 3], Id::NoUser), "--user"),
        (|it| it.fail(&[2, 3], Id::Unreachable), "the other members run"),
    ];
    for (fault, step) in cases {
        let advice = quorum_advice(fault);
        assert!(advice.contains(step), "{step}: {advice}");
        assert!(!advice.contains("force") && !advice.contains("restore"), "{advice}");
    }
}

#[test]
fn pending_voter_does_not_count_toward_the_quorum() {
    let pending: FaultSetup = |it| {
        it.samples.truncate(2);
        it.fail(&[2], Id::Unreachable);
        it.set_metrics(1, "engram_raft_pending_voters 1");
    };
    assert_reports(&[(pending, "warning members", "m2 does not respond")]);
}

#[test]
fn member_whose_login_times_out_without_quorum_is_reported_as_survivor_not_down() {
    let advice = quorum_advice(|it| {
        it.list_error = Some(error(Id::Timeout));
        it.fail(&[1, 2], Id::Unreachable);
        it.fail(&[3], Id::Timeout);
        it.set_metrics(3, "etcd_server_has_leader 0\netcd_server_proposals_committed_total 9");
    });
    assert!(advice.contains("start m1, m2 and") && advice.contains("restart m3 once"), "{advice}");
}

#[test]
fn advises_keeping_a_damaged_member_running_while_the_quorum_needs_it() {
    const DAMAGED: &str = "engram_storage_fault{reason=\"damaged\"} 1";
    let one_is_down: FaultSetup = |it| {
        it.set_metrics(1, DAMAGED);
        it.fail(&[3], Id::Unreachable);
    };
    let checks = "warning members, warning quorum, bad storage";
    assert_reports(&[(one_is_down, checks, "keep m1 running, because the quorum needs")]);
    let advice = quorum_advice(|it| {
        it.set_metrics(1, DAMAGED);
        it.fail(&[2, 3], Id::Unreachable);
        it.lose_leader(&[1]);
    });
    assert!(!advice.contains("restart m1"), "{advice}");
}
