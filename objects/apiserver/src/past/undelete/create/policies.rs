//! Holds workloads back while a policy that the deletion took along is not in force.
//!
//! Invariant: the live state decides, and not the result of a write, so a repeated undeletion
//! applies the same rule as the first. A policy that cannot be checked counts as missing.

use api_base::status::Status;
use registry::object;
use schema::Value;
use tokio::time::{Instant, sleep};

use super::super::kinds;
use super::super::plan::Candidate;
use super::{CONTROLLER_TIMEOUT, Obstacle, POLL_INTERVAL, Undeletion};
use crate::past::keys::ObjectKey;

const NOT_RESTORED: &str = "could not be restored";

impl<'a> Undeletion<'a> {
    /// Rejects a workload if a policy that may apply to it is missing.
    pub(super) async fn check_policies(&mut self, key: &ObjectKey<'_>) -> Result<(), Obstacle> {
        // Pods and custom objects precede their quota, because they may have exceeded it.
        let applies = |quota: &mut &Candidate<'_>| may_apply(&quota.key, key);
        for quota in Vec::from_iter(self.untried_quotas.extract_if(.., applies)) {
            let is_live = self.exists(quota.key.key).await.unwrap_or(false);
            if !is_live && self.try_ahead(quota).await.is_err() {
                self.missing_policies.push((quota.key, NOT_RESTORED.to_owned()));
            }
        }
        let Some((policy, problem)) = self.missing_policies.iter().find(|it| may_apply(&it.0, key))
        else {
            return Ok(());
        };
        let name = self.reader.name_dependent(policy).await;
        Err(Obstacle::Failed(Status::bad_request(format!("it waits for {name}, which {problem}"))))
    }

    /// Records whether an object that has had its turn restricts pods as it did. It ignores objects
    /// that did not restrict any.
    pub(super) async fn review_policy(&mut self, key: &ObjectKey<'a>, former: &Value) {
        if !kinds::is_policy(key)
            && kinds::find_lost_restriction(key, former, &Value::Null).is_none()
        {
            return;
        }
        self.forget_policy(key);
        let problem = self.find_problem(key, former).await;
        let problem = problem.unwrap_or_else(|_| Some("could not be read".to_owned()));
        self.missing_policies.extend(problem.map(|problem| (*key, problem)));
    }

    pub(super) fn forget_policy(&mut self, key: &ObjectKey<'_>) {
        if key.is("resourcequotas") {
            self.untried_quotas.retain(|quota| quota.key.key != key.key);
            self.missing_policies.retain(|(policy, _)| policy.key != key.key);
        }
    }

    async fn find_problem(
        &self,
        key: &ObjectKey<'_>,
        former: &Value,
    ) -> Result<Option<String>, Status> {
        let live = match self.reader.find_served(key, "v1") {
            Some(it) => self.reader.registry.get_latest(&it, key.namespace, key.name).await?,
            None => None,
        };
        let Some(live) = live.map(|it| it.value) else { return Ok(Some(NOT_RESTORED.to_owned())) };
        Ok(if object::is_deleting(&live) {
            Some("is being deleted".to_owned())
        } else if let Some(setting) = kinds::find_lost_restriction(key, former, &live) {
            Some(format!("must set {setting} again"))
        } else if !self.dry_run && !self.wait_for_admission(key).await? {
            Some("is not in force yet".to_owned())
        } else {
            None
        })
    }

    /// Returns whether admission, which reads a cache, enforces a policy within the timeout.
    async fn wait_for_admission(&self, key: &ObjectKey<'_>) -> Result<bool, Status> {
        let is_quota = key.is("resourcequotas");
        if !is_quota && !key.is("limitranges") {
            return Ok(true);
        }
        let is_enforced = |policy: &Value| {
            object::text(policy, "name") == key.name
                && (!is_quota || policy["status"]["hard"] == policy["spec"]["hard"])
        };
        let (registry, deadline) = (self.reader.registry, Instant::now() + CONTROLLER_TIMEOUT);
        while Instant::now() < deadline {
            let cached = registry.list_cached(("", "v1", key.plural), Some(key.namespace)).await?;
            if cached.iter().any(is_enforced) {
                return Ok(true);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }
}

/// A policy without a namespace applies everywhere, and such a workload can run anywhere.
fn may_apply(policy: &ObjectKey<'_>, workload: &ObjectKey<'_>) -> bool {
    workload.namespace.is_empty() || ["", workload.namespace].contains(&policy.scope())
}
