//! Deletes old certificate requests, both settled ones and those that are still pending.

use std::time::Duration;

use controller_runtime::api::requests::delete;
use controller_runtime::context::Context;
use controller_runtime::controller::all_synced;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use super::{conditions, is_issued};

/// The interval between two checks of all certificate requests.
const POLL_INTERVAL: Duration = Duration::from_secs(3600);
/// How long an issued, denied or failed request is kept, so that the requester can fetch the
/// result.
const SETTLED_RETENTION: SignedDuration = SignedDuration::from_hours(1);
/// How long a request is kept while it waits for a decision or for its certificate.
const PENDING_RETENTION: SignedDuration = SignedDuration::from_hours(24);

/// Runs the certificate request cleaner until shutdown.
pub async fn run(context: Context) {
    let requests = context.informer::<CertificateSigningRequest>();
    if !all_synced!(context, requests) {
        return;
    }
    let mut ticker = tokio::time::interval(POLL_INTERVAL);
    loop {
        tokio::select! {
            () = context.shutdown.cancelled() => return,
            _ = ticker.tick() => {}
        }
        let now = context.clock.now();
        for request in requests.list().into_iter().filter(|request| is_expired(request, now)) {
            let name = request.name_any();
            if let Err(error) = delete(&context.client, &*request).await {
                tracing::warn!(name, %error, "failed to delete an old certificate request");
            }
        }
    }
}

fn is_expired(request: &CertificateSigningRequest, now: Timestamp) -> bool {
    let is_older = |time: Option<&Time>, age: SignedDuration| {
        time.is_some_and(|time| now.duration_since(time.0) > age)
    };
    let all = conditions(request);
    if all.is_empty() {
        return is_older(request.metadata.creation_timestamp.as_ref(), PENDING_RETENTION);
    }
    all.iter().any(|condition| {
        let age = match condition.type_.as_str() {
            "Denied" | "Failed" => SETTLED_RETENTION,
            "Approved" if is_issued(request) => SETTLED_RETENTION,
            "Approved" => PENDING_RETENTION,
            _ => return false,
        };
        is_older(condition.last_update_time.as_ref(), age)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn settled_requests_are_kept_for_an_hour_and_pending_requests_for_a_day() {
        let now: Timestamp = "2026-12-02T12:00:00Z".parse().expect("a time");
        let table = [
            ("", "", "2026-12-01T13:00:00Z", false),
            ("", "", "2026-12-01T11:00:00Z", true),
            ("Denied", "", "2026-12-02T11:30:00Z", false),
            ("Denied", "", "2026-12-02T10:30:00Z", true),
            ("Failed", "", "2026-12-02T10:30:00Z", true),
            ("Approved", "eA==", "2026-12-02T10:30:00Z", true),
            ("Approved", "", "2026-12-02T10:30:00Z", false),
            ("Approved", "", "2026-12-01T11:00:00Z", true),
        ];
        for (condition, certificate, time, over) in table {
            let conditions = match condition {
                "" => json!([]),
                kind => json!([{"type": kind, "status": "True", "lastUpdateTime": time}]),
            };
            let request = serde_json::from_value(json!({
                "metadata": {"name": "a", "creationTimestamp": time},
                "spec": {"request": "", "signerName": "a/b"},
                "status": {"conditions": conditions, "certificate": certificate},
            }));
            let request = request.expect("a request");
            assert_eq!(is_expired(&request, now), over, "{condition} {certificate} {time}");
        }
    }
}
