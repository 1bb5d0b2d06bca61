//! Deletes old PodCertificateRequests, whether or not they were issued. A kubelet creates a new
//! request if it needs one.

use controller_runtime::context::Context;
use jiff::SignedDuration;
use k8s_openapi::api::certificates::v1::PodCertificateRequest;
use kube::ResourceExt;

use crate::access::expiry::delete_expired;

/// How long a PodCertificateRequest is kept. *Source*: kube-controller-manager 1.37.
const LIFETIME: SignedDuration = SignedDuration::from_mins(15);

/// Runs the PodCertificateRequest cleaner until shutdown.
pub async fn run(context: Context) {
    let expiry = |it: &PodCertificateRequest| it.creation_timestamp()?.0.checked_add(LIFETIME).ok();
    delete_expired(context, "podcertificaterequest-cleaner", expiry).await;
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use controller_runtime::clock::Clock;
    use controller_runtime::context::ContextOptions;
    use controller_runtime::informer::reflector::Update;
    use jiff::Timestamp;
    use kube::client::Body;
    use serde_json::json;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_request_older_than_fifteen_minutes_is_deleted() {
        let (sender, deletions) = std::sync::mpsc::channel();
        let server = tower::service_fn(move |request: http::Request<Body>| {
            if request.method() == http::Method::DELETE {
                sender.send(request.uri().path().to_owned()).unwrap();
            }
            async { Ok::<_, Infallible>(http::Response::new(Body::from(Vec::new()))) }
        });
        let client = kube::Client::new(server, "default");
        let start: Timestamp = "2001-02-03T04:05:06Z".parse().unwrap();
        let options =
            ContextOptions { clock: Clock::starting_at(start), ..ContextOptions::default() };
        let context = Context::new(client, options, CancellationToken::new());
        for (name, minutes) in [("old", 16), ("young", 14)] {
            let created = values::time::text(start - SignedDuration::from_mins(minutes));
            let metadata = json!({"namespace": "n", "name": name, "creationTimestamp": created});
            let request = serde_json::from_value(json!({"metadata": metadata})).unwrap();
            context.informer::<PodCertificateRequest>().apply(Update::Applied(request));
        }
        let mut running = std::pin::pin!(run(context));
        assert!(tokio::time::timeout(Duration::from_secs(5), &mut running).await.is_err());
        let old = "/apis/certificates.k8s.io/v1/namespaces/n/podcertificaterequests/old";
        assert_eq!(Vec::from_iter(deletions.try_iter()), [old]);
        // A minute later, the other request has reached that age too.
        assert!(tokio::time::timeout(Duration::from_secs(60), &mut running).await.is_err());
        assert_eq!(deletions.try_recv(), Ok(old.replace("old", "young")));
    }
}
