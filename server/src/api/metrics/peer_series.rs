//! The metrics about other members. Each peer has a sample from the first scrape on.
//!
//! Compat: the names and labels are etcd's; byte counts are the encoded message sizes. Must not
//! know: the text format.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::page::MetricsPage;
use crate::member::Member;
use crate::metrics::histogram::HistogramSnapshot;
use crate::metrics::peers::PeerMeter;

/// A peer's member ID in hexadecimal, and its counters.
type PeerCounters = (String, Arc<PeerMeter>);

/// Writes the metrics of peers.
pub(super) fn write(member: &Member, page: &mut MetricsPage) {
    let own = member.ids().member_id;
    let others = member.consensus().members().into_iter().filter(|other| other.id.0 != own);
    let peers: Vec<PeerCounters> = others
        .map(|other| (format!("{:x}", other.id.0), member.peer_meters().for_member(other.id.0)))
        .collect();
    write_traffic(&peers, page);
    write_connections(&format!("{own:x}"), &peers, page);
    write_snapshots(&peers, page);
}

fn load(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}

fn write_per_peer(
    page: &mut MetricsPage,
    (name, help, kind): (&str, &str, &str),
    label: &str,
    peers: &[PeerCounters],
    value: impl Fn(&PeerMeter) -> u64,
) {
    let mut family = page.family(name, help, kind);
    for (id, meter) in peers {
        family.sample("", &[(label, id)], value(meter));
    }
}

fn write_histogram_per_peer(
    page: &mut MetricsPage,
    (name, help): (&str, &str),
    peers: &[PeerCounters],
    value: impl Fn(&PeerMeter) -> HistogramSnapshot,
) {
    let mut family = page.family(name, help, "histogram");
    for (id, meter) in peers {
        family.histogram(&[("To", id)], &value(meter));
    }
}

fn write_traffic(peers: &[PeerCounters], page: &mut MetricsPage) {
    let counter = "counter";
    let sent = ("etcd_network_peer_sent_bytes_total", "Bytes sent to a member", counter);
    write_per_peer(page, sent, "To", peers, |meter| load(&meter.sent_bytes));
    let received =
        ("etcd_network_peer_received_bytes_total", "Bytes received from a member", counter);
    write_per_peer(page, received, "From", peers, |meter| load(&meter.received_bytes));
    let failed = ("etcd_network_peer_sent_failures_total", "Failed calls to a member", counter);
    write_per_peer(page, failed, "To", peers, |meter| load(&meter.send_failures));
    let name = "etcd_network_peer_round_trip_time_seconds";
    let help = "Round-trip time of heartbeats to a member";
    write_histogram_per_peer(page, (name, help), peers, |meter| meter.round_trips.snapshot());
    let missed = |meter: &PeerMeter| {
        let acknowledged: u64 = meter.round_trips.snapshot().buckets.iter().map(|(_, n)| n).sum();
        // Subtract one, because a heartbeat may still be in flight.
        load(&meter.heartbeats).saturating_sub(acknowledged + 1)
    };
    let lost: u64 = peers.iter().map(|(_, meter)| missed(meter)).sum();
    let help = "Heartbeats without a response";
    page.counter("etcd_server_heartbeat_send_failures_total", help, lost);
}

fn write_connections(own: &str, peers: &[PeerCounters], page: &mut MetricsPage) {
    let known = std::iter::once(own).chain(peers.iter().map(|(id, _)| id.as_str()));
    let mut family = page.family("etcd_network_known_peers", "Known members", "gauge");
    for remote in known {
        family.sample("", &[("Local", own), ("Remote", remote)], 1);
    }
    let help = "1 if the latest call to a member got a response";
    let mut family = page.family("etcd_network_active_peers", help, "gauge");
    for (remote, meter) in peers {
        let active = u64::from(meter.active.load(Ordering::Relaxed));
        family.sample("", &[("Local", own), ("Remote", remote)], active);
    }
    let help = "How often a member stopped responding";
    let mut family = page.family("etcd_network_disconnected_peers_total", help, "counter");
    for (remote, meter) in peers {
        let labels = [("Local", own), ("Remote", remote.as_str())];
        family.sample("", &labels, load(&meter.disconnects));
    }
}

fn write_snapshots(peers: &[PeerCounters], page: &mut MetricsPage) {
    let counter = "counter";
    let sent = ("etcd_network_snapshot_send_success", "Snapshots sent to a member", counter);
    write_per_peer(page, sent, "To", peers, |meter| {
        meter.snapshots.snapshot().buckets.iter().map(|(_, count)| count).sum()
    });
    let failed =
        ("etcd_network_snapshot_send_failures", "Snapshots that failed to reach a member", counter);
    write_per_peer(page, failed, "To", peers, |meter| load(&meter.snapshots_failed));
    let now = ("etcd_network_snapshot_send_inflights_total", "Snapshots being sent", "gauge");
    write_per_peer(page, now, "To", peers, |meter| load(&meter.snapshots_in_flight));
    let name = "etcd_network_snapshot_send_total_duration_seconds";
    let help = "Duration of sending a snapshot to a member";
    write_histogram_per_peer(page, (name, help), peers, |meter| meter.snapshots.snapshot());
}
