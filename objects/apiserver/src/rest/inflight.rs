//! Limits concurrent requests, either with API Priority and Fairness or with fixed limits for reads
//! and writes.

use std::sync::Arc;
use std::time::Duration;

use api_base::access::Verb;
use api_base::access::action::ActionObject;
use http::{HeaderMap, HeaderName};
use registry::Registry;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::request_info::RequestInfo;
use crate::fairness::{Fairness, RequestClass, Ticket};

/// The number of response bytes for which a list takes one seat. Compat: kube-apiserver's value.
const BYTES_PER_SEAT: usize = 100_000;
const SCHEMA_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
const LEVEL_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

/// The limiter that gives concurrency seats to in-flight requests.
#[derive(Debug)]
pub(crate) enum InflightLimits {
    Fair(Fairness),
    /// Fixed limits for reads and writes. Requests are never queued, and watches are not counted.
    Plain {
        reads: Semaphore,
        writes: Semaphore,
    },
}

/// The concurrency permit that a request holds while it runs.
#[derive(Default)]
pub(super) struct InflightPermit<'a> {
    _ticket: Option<Ticket<'a>>,
    _permit: Option<SemaphorePermit<'a>>,
}

impl InflightLimits {
    /// Creates fixed limits on the number of concurrent reads and writes.
    pub(crate) fn plain(reads_max: usize, writes_max: usize) -> Self {
        let seats = |count: usize| Semaphore::new(count.min(Semaphore::MAX_PERMITS));
        InflightLimits::Plain { reads: seats(reads_max), writes: seats(writes_max) }
    }

    pub(crate) fn fairness(&self) -> Option<&Fairness> {
        match self {
            InflightLimits::Fair(fairness) => Some(fairness),
            InflightLimits::Plain { .. } => None,
        }
    }

    /// Returns the flow schema and priority level of a request. Streaming connections to pods and
    /// nodes are not classified, and take no seat.
    pub(super) fn classify(&self, info: &RequestInfo) -> Option<Arc<RequestClass>> {
        self.fairness().filter(|_| !info.is_connection())?.classify(&info.attributes.action())
    }

    /// Acquires a seat for a request. Returns `None` if no seat becomes free in time.
    pub(super) async fn take<'a>(
        &'a self,
        class: Option<&'a RequestClass>,
        registry: &Registry,
        info: &RequestInfo,
        timeout: Duration,
    ) -> Option<InflightPermit<'a>> {
        Some(match (self, class) {
            (_, Some(class)) => {
                let seats = list_bytes(registry, info).unwrap_or(0).div_ceil(BYTES_PER_SEAT);
                let ticket = class.admit(&info.attributes.action(), seats as u64, timeout).await?;
                InflightPermit { _ticket: Some(ticket), _permit: None }
            }
            (InflightLimits::Plain { reads, writes }, _) if !info.is_watch() => {
                let permit = if info.writes() { writes } else { reads }.try_acquire().ok()?;
                InflightPermit { _ticket: None, _permit: Some(permit) }
            }
            _ => InflightPermit::default(),
        })
    }
}

/// Adds the response headers that identify the request's flow schema and priority level.
pub(super) fn add_class_headers(class: &RequestClass, headers: &mut HeaderMap) {
    let [schema, level] = class.uids.clone();
    headers.insert(SCHEMA_UID, schema);
    headers.insert(LEVEL_UID, level);
}

/// Estimates the response size of a list request. Returns `None` for other requests.
fn list_bytes(registry: &Registry, info: &RequestInfo) -> Option<usize> {
    let facts =
        info.attributes.facts.as_ref().filter(|_| info.attributes.verb == Some(Verb::List))?;
    let ActionObject::Resource(objects) = info.attributes.action().object else { return None };
    let limit = info.query.first("limit").and_then(|limit| limit.parse().ok());
    let limit = if objects.name.is_empty() { limit.filter(|limit| *limit > 0) } else { Some(1) };
    let resource = registry.resource(&facts.group, &facts.version, &facts.plural)?;
    Some(registry.cache(&resource).estimate_bytes(objects.namespace, limit.unwrap_or(usize::MAX)))
}
