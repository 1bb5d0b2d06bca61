//! Renders the metrics of gRPC calls.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::page::MetricsPage;
use crate::metrics::calls::{CODES, CallCounts, Calls};
use crate::metrics::messages::MessageTotals;

/// Writes the series of all calls.
pub(super) fn write(calls: &Calls, page: &mut MetricsPage) {
    let calls = &calls.in_order;
    let mut family =
        page.family("grpc_server_started_total", "RPCs started on the server", "counter");
    for call in calls {
        family.sample("", &call.labels(), call.started.load(Ordering::Relaxed));
    }
    let help = "RPCs completed on the server, successful or not";
    let mut family = page.family("grpc_server_handled_total", help, "counter");
    for call in calls {
        let [method, service, kind] = call.labels();
        for (code, count) in CODES.iter().zip(&call.handled) {
            let labels = [("grpc_code", *code), method, service, kind];
            family.sample("", &labels, count.load(Ordering::Relaxed));
        }
    }
    let help = "Duration of RPCs handled by the server";
    let mut family = page.family("grpc_server_handling_seconds", help, "histogram");
    for call in calls {
        family.histogram(&call.labels(), &call.seconds.snapshot());
    }
    let help = "Duration of requests, by request type";
    let mut family = page.family("etcd_server_request_duration_seconds", help, "histogram");
    for call in calls {
        let Some((kind, [failed, succeeded])) = &call.request else { continue };
        for (success, times) in [("false", failed), ("true", succeeded)] {
            family.histogram(&[("success", success), ("type", kind)], &times.snapshot());
        }
    }
    write_dedicated(calls, page);
    write_messages(calls, page, "received", |call| &call.received);
    write_messages(calls, page, "sent", |call| &call.sent);
}

/// Writes the numbers and bytes of the messages in one direction.
fn write_messages(
    calls: &[Arc<CallCounts>],
    page: &mut MetricsPage,
    direction: &str,
    totals: fn(&CallCounts) -> &MessageTotals,
) {
    let name = format!("grpc_server_msg_{direction}_total");
    let help = format!("gRPC messages {direction} by the server");
    let mut family = page.family(&name, &help, "counter");
    for call in calls {
        family.sample("", &call.labels(), totals(call).messages.load(Ordering::Relaxed));
    }
    let bytes: u64 = calls.iter().map(|call| totals(call).bytes.load(Ordering::Relaxed)).sum();
    let name = format!("etcd_network_client_grpc_{direction}_bytes_total");
    page.counter(&name, &format!("Bytes of the {help}"), bytes);
}

/// Writes the etcd metrics that cover a single RPC.
fn write_dedicated(calls: &[Arc<CallCounts>], page: &mut MetricsPage) {
    for call in calls {
        if let Some((dedicated, times)) = &call.dedicated {
            page.family(dedicated.name, dedicated.help, "histogram")
                .histogram(dedicated.labels, &times.snapshot());
        }
        if call.method.name == "Defragment" {
            let help = "1 while a defragmentation is running";
            page.gauge("etcd_disk_defrag_inflight", help, call.in_flight().min(1));
        }
    }
}
