//! Creates the objects of one undeletion, or tries them in a dry run.

mod checks;
mod policies;
mod writes;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use api_base::status::{Reason, Status};
use api_base::tables::read::{items, text};
use archive::{Journal, format_time};
use registry::{Target, object};
use schema::Value;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};
use values::selector::LabelSelector;

use super::super::PastReader;
use super::super::access::ObjectVerb;
use super::super::keys::ObjectKey;
use super::plan::{Candidate, Deletion, EarlierAttempt};
use super::{kinds, shorten_note};

/// How long a restored definition may take to be served, and a policy to be enforced.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time for all dry runs of a preview, so that slow webhooks cannot keep it from finishing.
const DRY_RUNS_TIMEOUT: Duration = Duration::from_secs(20);

/// The reason why an object is not restored.
pub(super) enum Obstacle {
    Exists,
    Skipped(String),
    Failed(Status),
    /// A write may or may not have taken effect, so no other write may follow it.
    Unknown(Status),
}

impl From<Status> for Obstacle {
    fn from(status: Status) -> Self {
        if status.reason == Reason::AlreadyExists { Self::Exists } else { Self::Failed(status) }
    }
}

pub(super) struct Undeletion<'a> {
    reader: &'a PastReader<'a>,
    journal: &'a Journal,
    /// The key of the object that the user has named.
    named: &'a str,
    /// All objects to restore, by their UIDs.
    planned: HashMap<&'a str, &'a Candidate<'a>>,
    /// The claims and Secrets that could not be restored.
    failed: Vec<&'a Candidate<'a>>,
    /// The policies for which workloads wait, each with the rest of a sentence about its problem.
    missing_policies: Vec<(ObjectKey<'a>, String)>,
    /// The quotas that have been neither restored nor tried yet.
    untried_quotas: Vec<&'a Candidate<'a>>,
    former_addresses: kinds::FormerAddresses,
    dry_run: bool,
    began: Instant,
    /// The namespace and the accounts that a preview would restore, which admission looks up.
    assumed: Arc<HashMap<String, Value>>,
    /// The UIDs of the objects that were restored, or would be.
    restored: HashSet<String>,
    /// The new UIDs of the pods and claims among them, by their former UIDs.
    new_uids: HashMap<String, String>,
    /// The names of the namespace and the definitions among them.
    containers: HashSet<String>,
    /// The objects that were created without their owner references.
    unowned: Vec<(ObjectKey<'a>, Value)>,
    /// The selectors of live and restored workloads, by resource and namespace.
    selectors: HashMap<(String, String), Vec<LabelSelector>>,
    /// The resources and namespaces whose live workloads are among the selectors.
    listed: HashSet<(String, String)>,
}

impl<'a> Undeletion<'a> {
    pub(super) async fn new(
        reader: &'a PastReader<'a>,
        journal: &'a Journal,
        named: &'a str,
        all: &'a [Candidate<'a>],
        dry_run: bool,
    ) -> Self {
        let (failed, assumed, restored, containers, unowned) = Default::default();
        let (planned, began) =
            (all.iter().map(|it| (&*it.identities[0], it)).collect(), Instant::now());
        let mut former_addresses = kinds::FormerAddresses::default();
        for Candidate { key, version, .. } in all.iter().filter(|it| it.key.is("services")) {
            // A Service that cannot be decoded is reported in its turn.
            former_addresses.add(&reader.decode(journal, key, version).await.unwrap_or_default());
        }
        Self {
            reader,
            journal,
            named,
            planned,
            failed,
            missing_policies: Vec::new(),
            untried_quotas: all.iter().filter(|it| it.key.is("resourcequotas")).collect(),
            former_addresses,
            dry_run,
            began,
            assumed,
            restored,
            new_uids: HashMap::new(),
            containers,
            unowned,
            selectors: HashMap::new(),
            listed: HashSet::new(),
        }
    }

    /// Restores one object, and returns a note on the parts of it that do not come back.
    pub(super) async fn restore(
        &mut self,
        candidate: &'a Candidate<'a>,
        deletion: &Deletion,
    ) -> Result<String, Obstacle> {
        let key = &candidate.key;
        let former = match self.reader.decode(self.journal, key, candidate.version).await {
            Ok(former) => former,
            Err(status) => {
                self.leave_out(candidate, &Value::Null).await;
                return Err(status.into());
            }
        };
        if let Some(reason) = kinds::find_reason_to_skip(key, &former) {
            return Err(Obstacle::Skipped(reason.to_owned()));
        }
        let result = match self.reader.find_earlier_attempt(self.journal, candidate, deletion).await
        {
            Some(EarlierAttempt::DeletedAgain(deletion)) => {
                // A user has chosen to do without the object, so no workload waits for it.
                self.forget_policy(key);
                let time = format_time(deletion.time_ms);
                let reason = format!("it was deleted again at {time}: undelete it by its name");
                return Err(Obstacle::Skipped(reason));
            }
            Some(EarlierAttempt::Unowned(uid))
                if self.check_owners_return(key, &former).await.is_ok() =>
            {
                self.complete_earlier_attempt(key, &uid, &former).await
            }
            _ => self.create_or_configure(key, former.clone()).await,
        };
        match result {
            Err(Obstacle::Unknown(_)) => {}
            Err(Obstacle::Failed(_)) => self.leave_out(candidate, &former).await,
            Ok(_) if self.dry_run => self.forget_policy(key),
            _ => self.review_policy(key, &former).await,
        }
        result
    }

    async fn complete_earlier_attempt(
        &mut self,
        key: &ObjectKey<'a>,
        uid: &str,
        former: &Value,
    ) -> Result<String, Obstacle> {
        self.reader.request(ObjectVerb::Patch, key).check().await?;
        self.attach_later(key, uid, &former["metadata"]["ownerReferences"]);
        Ok("it is back already, and only lacks its owner references".to_owned())
    }

    async fn create_or_configure(
        &mut self,
        key: &ObjectKey<'a>,
        value: Value,
    ) -> Result<String, Obstacle> {
        let settings = kinds::settings_of_default(key, &value)
            .filter(|_| self.containers.contains(key.namespace) && !self.dry_run);
        match (self.create_again(key, value).await, settings) {
            (Err(Obstacle::Exists), Some(settings)) => {
                self.patch(key, &settings).await?;
                Ok("a controller has created it first, so its former tokens do not work".to_owned())
            }
            (result, _) => result,
        }
    }

    /// Records an object that is not restored, for the objects that need it. `former` is null if
    /// the user may not read it, or it cannot be decoded.
    pub(super) async fn leave_out(&mut self, candidate: &'a Candidate<'a>, former: &Value) {
        let key = &candidate.key;
        self.review_policy(key, former).await;
        if kinds::holds_data(key) && !self.exists(key.key).await.unwrap_or(false) {
            self.failed.push(candidate);
        }
    }

    fn attach_later(&mut self, key: &ObjectKey<'a>, uid: &str, owners: &Value) {
        self.unowned.push((*key, json!({"metadata": {"uid": uid, "ownerReferences": owners}})));
    }

    /// Completes the objects that precede their owners, and returns a note for each that stays
    /// without them.
    pub(super) async fn attach_to_owners(&self) -> Result<Vec<String>, Status> {
        let mut notes = Vec::new();
        for (key, mut patch) in self.unowned.clone() {
            self.replace_owner_uids(&mut patch);
            let (key, patch) = (&key, &patch);
            let attached = match self.check_namespace_and_owners(key, patch).await {
                Ok(()) => self.patch(key, patch).await,
                checked => checked,
            };
            let reason = match attached {
                Err(Obstacle::Skipped(reason)) => reason,
                Err(Obstacle::Failed(status)) => shorten_note(&status.message),
                Err(Obstacle::Unknown(status)) => return Err(status),
                Ok(()) | Err(Obstacle::Exists) => continue,
            };
            notes.push(format!(
                "{}/{} comes back without an owner: {reason}",
                key.resource(),
                key.name
            ));
        }
        Ok(notes)
    }

    async fn create_again(
        &mut self,
        key: &ObjectKey<'a>,
        mut value: Value,
    ) -> Result<String, Obstacle> {
        if kinds::is_workload(key) && !self.exists(key.key).await? {
            self.check_policies(key).await?;
        }
        self.replace_owner_uids(&mut value);
        if kinds::runs_for_owner(key) && key.key != self.named && !self.exists(key.key).await? {
            self.check_owners_return(key, &value).await?;
        }
        self.read_selectors(key).await?;
        let owners = self.check_creation(key, &mut value).await?;
        let target = self.find_target(key, &mut value).await;
        // The other objects of a definition that is not served do not wait for it again.
        let target = target.inspect_err(|_| _ = self.containers.remove(&key.resource()))?;
        let former_uid = object::text(&value, "uid").to_owned();
        let mut notes = vec![kinds::prepare(self.reader.registry, key, &mut value).await?];
        if let Some(target) = target {
            let created = self.create_or_reallocate(key, &target, &mut value, &mut notes);
            let doubt = match self.dry_run {
                true => self.preview(created).await?,
                false => created.await.map(|()| None)?,
            };
            notes.extend(doubt);
        }
        if self.dry_run && (key.is("namespaces") || key.is("serviceaccounts")) {
            Arc::make_mut(&mut self.assumed).insert(key.key.to_owned(), value.clone());
        }
        let uid = object::text(&value, "uid");
        self.restored.insert(uid.to_owned());
        if uid != former_uid {
            self.new_uids.insert(former_uid, uid.to_owned());
        }
        if let Some(owners) = owners {
            self.attach_later(key, uid, &owners);
        }
        if key.group == "apps" && !kinds::runs_for_owner(key) {
            let scope = (key.plural.to_owned(), key.namespace.to_owned());
            self.selectors.entry(scope).or_default().push(kinds::read_selector(&value));
            self.attach_runs(uid).await?;
        }
        if kinds::is_container(key) {
            self.containers.insert(key.name.to_owned());
        }
        notes.retain(|note| !note.is_empty());
        Ok(notes.join("; "))
    }

    fn replace_owner_uids(&self, value: &mut Value) {
        let owners = object::metadata_mut(value).get_mut("ownerReferences");
        for owner in owners.and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(uid) = self.new_uids.get(text(owner, "uid")) {
                owner["uid"] = uid.as_str().into();
            }
        }
    }

    /// Attaches the steps of a rollout at once, so that the next workload cannot adopt them. A
    /// rejected patch is repeated at the end.
    async fn attach_runs(&mut self, owner: &str) -> Result<(), Obstacle> {
        let is_run = |(key, patch): &mut (ObjectKey<'_>, Value)| {
            kinds::runs_for_owner(key)
                && items(patch, "metadata.ownerReferences").iter().all(|it| it["uid"] == owner)
        };
        for (key, patch) in Vec::from_iter(self.unowned.extract_if(.., is_run)) {
            match self.patch(&key, &patch).await {
                Ok(()) => {}
                unknown @ Err(Obstacle::Unknown(_)) => return unknown,
                Err(_) => self.unowned.push((key, patch)),
            }
        }
        Ok(())
    }

    /// Runs a dry run, and returns a note unless it passes. Its rejection is certain only for the
    /// first object, because webhooks and policies cannot see the objects that would precede it.
    async fn preview(
        &self,
        dry_run: impl Future<Output = Result<(), Obstacle>>,
    ) -> Result<Option<String>, Obstacle> {
        let deadline = self.began + DRY_RUNS_TIMEOUT;
        let result =
            if Instant::now() < deadline { timeout_at(deadline, dry_run).await.ok() } else { None };
        match result {
            None => Ok(Some("there was no time for its dry run".to_owned())),
            Some(Err(Obstacle::Failed(status))) if !self.restored.is_empty() => {
                Ok(Some(format!("it MAY FAIL, as in a dry run: {}", status.message)))
            }
            Some(result) => result.map(|()| None),
        }
    }

    /// Finds a served version, and converts the object to it if that is not its own. Returns `None`
    /// in a preview if the resource is only served after the undeletion.
    async fn find_target(
        &self,
        key: &ObjectKey<'_>,
        value: &mut Value,
    ) -> Result<Option<Target>, Status> {
        let version = text(value, "apiVersion").rsplit('/').next().unwrap_or_default().to_owned();
        let (name, deadline) = (key.resource(), Instant::now() + CONTROLLER_TIMEOUT);
        loop {
            if let Some(resource) = self.reader.find_served(key, &version) {
                if resource.facts.version.as_str() != version {
                    *value =
                        resource.convert_stored_custom(value.take()).await?.ok_or_else(|| {
                            Status::bad_request(format!(
                                "it was stored as {version}: add that version to the definition \
                             {name} again; it need not be served"
                            ))
                        })?;
                }
                let namespace = key.namespace.to_owned();
                return Ok(Some(Target {
                    resource,
                    namespace,
                    name: String::new(),
                    subresource: None,
                }));
            }
            let is_coming = self.containers.contains(&name);
            if is_coming && self.dry_run {
                return Ok(None);
            }
            if !is_coming || Instant::now() > deadline {
                let text = format!("{name} is not served: undelete its definition first");
                return Err(Status::bad_request(text));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
