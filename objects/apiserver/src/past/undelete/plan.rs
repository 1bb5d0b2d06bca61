//! Finds a deletion in the archive, and the objects that it took along.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use api_base::status::{Reason, Status};
use api_base::tables::read::items;
use archive::{Journal, KeyVersion, Target, format_time};
use registry::object;

use super::super::PastReader;
use super::super::keys::ObjectKey;
use super::{UndeleteRequest, kinds};

const OBJECTS_MAX: usize = 50_000;
/// The time without a deleted dependent after which the garbage collector counts as finished.
const QUIET_MS: u64 = 2000;
const DEPENDENTS_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Deletion {
    pub(super) key: String,
    /// The change that deleted the object, or marked it for deletion.
    pub(super) start: KeyVersion,
    at_ms: Option<i64>,
    /// The time and the revision at which the object's key was last deleted.
    last_end: (i64, i64),
    /// Whether the key exists again.
    is_back: bool,
    /// The time of the deletion before this one, if the search has found one.
    pub(super) previous_ms: Option<i64>,
}

/// The result of an earlier undeletion for one object.
pub(super) enum EarlierAttempt<'a> {
    /// The object came back, and this change deleted it again.
    DeletedAgain(&'a KeyVersion),
    /// The object came back with this UID, but has not got its owner references.
    Unowned(String),
}

/// An object that existed before the deletion, and was deleted or marked for deletion since.
#[derive(Clone)]
pub(super) struct Candidate<'a> {
    pub(super) key: ObjectKey<'a>,
    /// The version to restore.
    pub(super) version: &'a KeyVersion,
    /// The versions of the key after the deletion.
    later: &'a [KeyVersion],
    /// The time at which it was gone, or `None` while it is terminating.
    pub(super) gone_ms: Option<i64>,
    must_be_gone: bool,
    /// The first one is the UID.
    pub(super) identities: Vec<String>,
    pub(super) owners: Vec<String>,
    precedes_owners: bool,
}

impl PastReader<'_> {
    /// Finds the last deletion of the object, or the first one after the requested time.
    pub(super) async fn find_deletion(
        &self,
        request: &UndeleteRequest,
    ) -> Result<Deletion, Status> {
        let named = self.check_named(&request.object).await?;
        named.ok_or_else(|| Status::bad_request("name a resource type and an object"))?;
        let (object, since_ms) =
            (request.object.clone(), request.at_ms.unwrap_or(request.since_ms));
        let journal = self.scan(since_ms, Target::Latest, move |key| object.matches(key)).await?;
        let not_found = || {
            let (since, advice) = match journal.late_start_ms {
                Some(start_ms) => (format_time(start_ms), "the archive begins then"),
                None => (format_time(since_ms), "--since searches further back"),
            };
            let text = format!(
                "no deletion of this object began after {since} ({advice}): check its name and its \
                 namespace"
            );
            Status::plain(404, Reason::NotFound, text)
        };
        let [(key, versions)] = self.list(&journal)[..] else { return Err(not_found()) };
        if !self.may_show(&key, Some(key.key)).await? {
            return Err(not_found());
        }
        if object::is_deleting(&self.decode(&journal, &key, &versions[versions.len() - 1]).await?) {
            return Err(Status::plain(
                409,
                Reason::Conflict,
                "the object is still being deleted: wait until it is gone",
            ));
        }
        let last = versions.iter().rfind(|it| it.is_deletion()).ok_or_else(not_found)?;
        let mut ends = (0..versions.len()).filter(|at| versions[*at].is_deletion());
        let end = if request.at_ms.is_some() { ends.next() } else { ends.next_back() };
        for start in (1..=end.ok_or_else(not_found)?).rev() {
            if !object::is_deleting(&self.decode(&journal, &key, &versions[start - 1]).await?) {
                return Ok(Deletion {
                    key: key.key.to_owned(),
                    start: versions[start].clone(),
                    at_ms: request.at_ms,
                    last_end: (last.time_ms, last.revision),
                    is_back: versions.last().is_some_and(|it| !it.is_deletion()),
                    previous_ms: versions[..start]
                        .iter()
                        .rfind(|it| it.is_deletion())
                        .map(|it| it.time_ms),
                });
            }
        }
        Err(not_found())
    }

    /// Waits until a deletion has taken all dependents along, and returns their versions. The
    /// restored owner would otherwise replace those that vanish later.
    pub(super) async fn scan_when_finished(&self, deletion: &Deletion) -> Result<Journal, Status> {
        let began = Instant::now();
        loop {
            let (now_ms, journal) = (archive::now_ms(), self.scan_related(deletion).await?);
            let all = if deletion.is_back {
                Vec::new()
            } else {
                self.list_deleted(&journal, deletion).await?
            };
            let is_recent =
                |it: &Candidate<'_>| it.gone_ms.is_none_or(|ms| ms.abs_diff(now_ms) < QUIET_MS);
            let Some(Candidate { key, .. }) =
                all.iter().rfind(|it| it.must_be_gone && is_recent(it))
            else {
                return Ok(journal);
            };
            if began.elapsed() > DEPENDENTS_TIMEOUT {
                let name = self.name_dependent(key).await;
                let text = format!("{name} is still being deleted: try again when it is gone");
                return Err(Status::plain(409, Reason::Conflict, text));
            }
            tokio::time::sleep(Duration::from_millis(QUIET_MS)).await;
        }
    }

    pub(super) async fn name_dependent(&self, key: &ObjectKey<'_>) -> String {
        match self.may_show(key, None).await {
            Ok(true) => format!("{}/{}", key.resource(), key.name),
            Ok(false) | Err(_) => "a dependent that you may not read".to_owned(),
        }
    }

    /// Collects the versions of all objects that a deletion can have taken along.
    async fn scan_related(&self, deletion: &Deletion) -> Result<Journal, Status> {
        let target = self.layout.parse(&deletion.key).expect("the key was parsed before");
        let (scope, own) = (target.scope().to_owned(), deletion.key.clone());
        let wants = move |it: &ObjectKey<'_>| {
            it.key == own
                || (!it.is_transient()
                    && (scope.is_empty() || ["", &scope].contains(&it.namespace)))
        };
        self.scan(deletion.at_ms.unwrap_or(deletion.start.time_ms - 1), Target::Latest, wants).await
    }

    /// Returns the objects to restore, in the order of their creation.
    pub(super) async fn list_deleted<'a>(
        &'a self,
        journal: &'a Journal,
        deletion: &Deletion,
    ) -> Result<Vec<Candidate<'a>>, Status> {
        let mut candidates = Vec::new();
        for (key, versions) in self.list(journal) {
            candidates.extend(self.find_candidate(journal, key, versions, deletion).await);
        }
        let chosen = order_with_dependents(&candidates, |it| it.key == deletion.key);
        match chosen.len() {
            0 => Err(Status::plain(404, Reason::NotFound, "the object did not exist at that time")),
            1..=OBJECTS_MAX => Ok(chosen.into_iter().cloned().collect()),
            _ => Err(Status::bad_request(format!(
                "the deletion took more than {OBJECTS_MAX} objects along"
            ))),
        }
    }

    /// Finds out whether the object has come back since the last deletion of the named object. A
    /// new object with its name does not count, because a user deletes that to make way.
    pub(super) async fn find_earlier_attempt<'a>(
        &self,
        journal: &Journal,
        candidate: &Candidate<'a>,
        deletion: &Deletion,
    ) -> Option<EarlierAttempt<'a>> {
        let Candidate { key, later, version, .. } = candidate;
        let life = later.split_inclusive(KeyVersion::is_deletion).next_back()?;
        let (first, last) = (life.first()?, life.last()?);
        let old = self.decode(journal, key, version).await.ok()?;
        let new = self.decode(journal, key, first).await.ok()?;
        let has_same = |field| object::text(&old, field) == object::text(&new, field);
        // A restored pod has a new UID, and so has a claim that lost its volume.
        let is_same = has_same("uid")
            || key.is("pods")
            || (key.is("persistentvolumeclaims") && has_same("creationTimestamp"));
        if !is_same || (first.time_ms, first.revision) < deletion.last_end {
            return None;
        }
        if last.is_deletion() {
            return Some(EarlierAttempt::DeletedAgain(last));
        }
        let had_owners = !key.is("pods") && !items(&old, "metadata.ownerReferences").is_empty();
        for version in had_owners.then_some(life)? {
            let value = self.decode(journal, key, version).await.ok()?;
            if !items(&value, "metadata.ownerReferences").is_empty() {
                return None;
            }
        }
        Some(EarlierAttempt::Unowned(object::text(&new, "uid").to_owned()))
    }

    async fn find_candidate<'a>(
        &self,
        journal: &Journal,
        key: ObjectKey<'a>,
        versions: &'a [KeyVersion],
        deletion: &Deletion,
    ) -> Option<Candidate<'a>> {
        let start = (deletion.start.time_ms, deletion.start.revision);
        let is_earlier = |it: &&KeyVersion| {
            it.is_initial || (deletion.at_ms.is_none() && (it.time_ms, it.revision) < start)
        };
        let life = &versions[versions.iter().take_while(is_earlier).count().checked_sub(1)?..];
        let end = life.iter().position(KeyVersion::is_deletion).unwrap_or(life.len());
        let (version, gone) = (&life[0], life.get(end));
        // An unreadable object stays a candidate, so that its failure is reported.
        let last = life[..end].last().filter(|_| life.len() > 1)?;
        let last = self.decode(journal, &key, last).await.unwrap_or_default();
        if (gone.is_none() && !object::is_deleting(&last))
            || object::is_deleting(&self.decode(journal, &key, version).await.unwrap_or_default())
        {
            return None;
        }
        Some(Candidate {
            key,
            version,
            later: life.get(end + 1..).unwrap_or_default(),
            gone_ms: gone.map(|it| it.time_ms),
            must_be_gone: kinds::must_be_gone(&key, &last),
            identities: kinds::list_identities(&key, &last),
            // An object that was orphaned first was not taken along by its owner.
            owners: kinds::list_owners(&key, &last),
            precedes_owners: kinds::precedes_owners(&key, &last)
                || (key.is("persistentvolumeclaims")
                    && items(&last, "metadata.ownerReferences").is_empty()),
        })
    }
}

/// Returns the selected candidates and their dependents, with owners first.
fn order_with_dependents<'a, 'k>(
    all: &'a [Candidate<'k>],
    is_selected: impl Fn(&ObjectKey<'_>) -> bool,
) -> Vec<&'a Candidate<'k>> {
    let mut dependents = HashMap::<&str, Vec<usize>>::new();
    for (at, candidate) in all.iter().enumerate() {
        candidate.owners.iter().for_each(|owner| dependents.entry(owner).or_default().push(at));
    }
    let dependents_of = |at: usize| {
        all[at].identities.iter().filter_map(|it| dependents.get(it.as_str())).flatten().copied()
    };
    // The number of each chosen object's owners that are chosen too, and not in the order yet.
    let mut waiting = BTreeMap::from_iter(
        (0..all.len()).filter(|at| is_selected(&all[*at].key)).map(|at| (at, 0)),
    );
    let mut unvisited = Vec::from_iter(waiting.keys().copied());
    while let Some(owner) = unvisited.pop() {
        for at in dependents_of(owner) {
            unvisited.extend((!waiting.contains_key(&at)).then_some(at));
            *waiting.entry(at).or_default() += 1;
        }
    }
    let runs_of = |at: usize| {
        let owned = dependents.get(&*all[at].identities[0]).into_iter().flatten().copied();
        let is_run = |it: &usize| kinds::runs_for_owner(&all[*it].key) && all[*it].precedes_owners;
        owned.filter(is_run).filter(move |_| !kinds::is_container(&all[at].key))
    };
    let rank = |at: usize, owners: i32| {
        let Candidate { key, precedes_owners, .. } = &all[at];
        let place = kinds::rank(key, runs_of(at).next().is_some());
        (owners > 0 && (!precedes_owners || kinds::runs_for_owner(key)), place, at)
    };
    let mut queue = BTreeSet::from_iter(waiting.iter().map(|(at, owners)| rank(*at, *owners)));
    let (mut order, mut listed) = (Vec::new(), BTreeSet::new());
    while let Some((.., owner)) = queue.pop_first() {
        let created = runs_of(owner).chain([owner]);
        order.extend(created.filter(|at| listed.insert(*at)).map(|at| &all[at]));
        for at in dependents_of(owner) {
            let owners = waiting.entry(at).or_default();
            if queue.remove(&rank(at, *owners)) {
                *owners -= 1;
                queue.insert(rank(at, *owners));
            }
        }
    }
    order
}
