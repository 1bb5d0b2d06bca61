//! Serves lists: determines the requested revision, and whether to read from the cache or from the
//! store.
//!
//! *Source*: Kubernetes' rules for `resourceVersion` and `resourceVersionMatch` on lists, as its
//! caching storage implements them. A list is served from the cache if the cache has the requested
//! revision, and only older states are read from the store.
//!
//! Must not know: HTTP.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::limits::PAGE_MAX;
use super::query::{invalid_resource_version, parse_resource_version};
use super::snapshot::CacheSnapshot;
use super::state::SharedCache;
use super::token::ContinueToken;
use super::{CacheError, ListPage, ListQuery, Match, Object, unreadable};
use crate::storage::{PageRequest, Revision, StorageError};

/// The revision that a list request selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ListState {
    /// The latest revision at the time of the request.
    Newest,
    /// Any revision that is at least this new.
    NotOlder(Revision),
    /// Exactly this revision.
    Exact(Revision),
}

/// A list query with its resource version and continue token parsed.
struct ListPlan<'a> {
    query: &'a ListQuery,
    meant: ListState,
    /// The prefix of the relative keys to list: `namespace/`, or empty.
    scope: String,
    /// The key at which the list starts, relative to `scope`.
    start: String,
    limit: usize,
}

impl<'a> ListPlan<'a> {
    fn new(shared: &SharedCache, query: &'a ListQuery) -> Result<Self, CacheError> {
        let scope = match &query.namespace {
            Some(namespace) if shared.shape.namespaced => format!("{namespace}/"),
            _ => String::new(),
        };
        let version = query.resource_version.as_deref();
        if let Some(token) = &query.continue_token {
            let token = ContinueToken::decode(token)?;
            if !matches!(version, None | Some("" | "0")) {
                return Err(CacheError::BadRequest(
                    "specifying resource version is not allowed when using continue".to_owned(),
                ));
            }
            let meant = token.revision.map_or(ListState::Newest, ListState::Exact);
            return Ok(ListPlan { query, meant, scope, start: token.start, limit: query.limit });
        }
        let revision = parse_resource_version(version).map_err(|_| {
            let text = invalid_resource_version(version.unwrap_or_default());
            CacheError::BadRequest(format!("invalid resource version: {text}"))
        })?;
        let unset = matches!(version, None | Some(""));
        let meant = match query.resource_version_match {
            Some(Match::Exact) => ListState::Exact(revision),
            None if unset => ListState::Newest,
            // Compat: with a limit, a `resourceVersion` without `resourceVersionMatch` means
            // exactly that revision.
            None if query.limit > 0 && revision != Revision::NONE => ListState::Exact(revision),
            None | Some(Match::NotOlderThan) => ListState::NotOlder(revision),
        };
        // Compat: a list with `resourceVersion=0` ignores the limit and returns all objects.
        let limit = if version == Some("0") { 0 } else { query.limit };
        Ok(ListPlan { query, meant, scope, start: String::new(), limit })
    }

    fn matches(&self, object: &Object) -> bool {
        let named = self.query.name.as_ref().is_none_or(|name| object.name() == name);
        let is_shown = self.query.with_placeholders || !object.is_placeholder();
        named && is_shown && self.query.selection.matches(object)
    }

    fn selects_all(&self) -> bool {
        self.query.name.is_none() && self.query.selection.is_all()
    }

    /// Returns the requested page of a snapshot.
    fn cut(&self, snapshot: &CacheSnapshot, revision: Revision) -> ListPage {
        let (mut from, to) = snapshot.range(&self.scope);
        if !self.start.is_empty() {
            from = from.max(snapshot.seek(&format!("{}{}", self.scope, self.start))).min(to);
        }
        let limit = if self.limit == 0 { usize::MAX } else { self.limit };
        let mut items = Vec::new();
        if self.selects_all() {
            items.reserve(limit.min(snapshot.distance(from, to)));
        }
        let mut seen = 0;
        for object in snapshot.between(from, to) {
            if items.len() == limit {
                break;
            }
            seen += 1;
            if self.matches(object) {
                items.push(Arc::clone(object));
            }
        }
        let left = if limit == usize::MAX { 0 } else { snapshot.distance(from, to) - seen };
        self.listed(items, revision, left)
    }

    /// Assembles a page. `left` is the number of objects that follow the last item.
    fn listed(&self, items: Vec<Arc<Object>>, revision: Revision, left: usize) -> ListPage {
        let last = items.last().filter(|_| left > 0);
        let continue_token = last.map(|last| {
            let key = last.place().strip_prefix(&self.scope).unwrap_or(last.place());
            ContinueToken::behind(key, revision).encode()
        });
        let remaining = (continue_token.is_some() && self.selects_all()).then_some(left);
        ListPage { items, revision, continue_token, remaining }
    }
}

/// Serves a list request.
pub(super) async fn list(shared: &SharedCache, query: &ListQuery) -> Result<ListPage, CacheError> {
    let plan = ListPlan::new(shared, query)?;
    match plan.meant {
        ListState::Newest => newest(shared, &plan).await,
        ListState::NotOlder(revision) => {
            shared.wait_ready().await?;
            shared.wait_passed(revision).await?;
            Ok(present(shared, &plan))
        }
        ListState::Exact(revision) => exact(shared, &plan, revision).await,
    }
}

fn present(shared: &SharedCache, plan: &ListPlan<'_>) -> ListPage {
    let (snapshot, revision) = shared.look(|state| (state.snapshot.clone(), state.passed));
    plan.cut(&snapshot, revision)
}

/// Serves a consistent list from the cache once the cache has caught up. Falls back to the store if
/// the cache does not catch up in time or the store sends no progress notifications.
async fn newest(shared: &SharedCache, plan: &ListPlan<'_>) -> Result<ListPage, CacheError> {
    if shared.tells_progress.load(Ordering::Relaxed) && shared.look(|state| state.ready) {
        let (passed, restores_seen) = shared.look(|state| (state.passed, state.restores_seen));
        let revision = shared.storage.current_revision().await?;
        if revision < passed {
            shared.announce_restore(restores_seen);
        } else if shared.wait_passed(revision).await.is_ok() {
            return Ok(present(shared, plan));
        }
    }
    stored(shared, plan, Revision::NONE).await
}

async fn exact(
    shared: &SharedCache,
    plan: &ListPlan<'_>,
    revision: Revision,
) -> Result<ListPage, CacheError> {
    if shared.look(|state| state.ready) {
        shared.wait_passed(revision).await?;
        if let Some(snapshot) = shared.look(|state| state.at(revision)) {
            return Ok(plan.cut(&snapshot, revision));
        }
    }
    stored(shared, plan, revision).await
}

/// Serves a list from the store, reading page by page until the limit is reached.
async fn stored(
    shared: &SharedCache,
    plan: &ListPlan<'_>,
    revision: Revision,
) -> Result<ListPage, CacheError> {
    let prefix = format!("{}{}", shared.shape.prefix, plan.scope);
    let mut start = (!plan.start.is_empty()).then(|| format!("{prefix}{}", plan.start));
    let (mut items, mut revision) = (Vec::new(), revision);
    let mut size = if plan.limit == 0 { PAGE_MAX } else { plan.limit };
    loop {
        let page = PageRequest { prefix: &prefix, start: start.as_deref(), limit: size, revision };
        let answer = match shared.storage.page(page).await {
            Ok(answer) => answer,
            Err(error) => return Err(refused(shared, plan, revision, error)),
        };
        revision = answer.revision;
        let (mut seen, got) = (0, answer.items.len());
        let mut stand_ins = Vec::new();
        for stored in &answer.items {
            if plan.limit != 0 && items.len() == plan.limit {
                break;
            }
            seen += 1;
            let Ok(object) = shared.read_or_stand_in(stored, |place| shared.cached(place)) else {
                continue;
            };
            stand_ins.extend(object.read_error().map(|_| Arc::clone(&object)));
            if plan.matches(&object) {
                items.push(object);
            }
        }
        // Only the cache knows whether just these objects are undecryptable or an encryption key is
        // missing.
        let undecryptable = unreadable::undecryptable(stand_ins.iter());
        if !undecryptable.is_empty()
            && (shared.lacks_key.load(Ordering::Relaxed) || shared.wait_ready().await.is_err())
        {
            return Err(refused(shared, plan, revision, unreadable::missing_key(undecryptable)));
        }
        // The caller queries the cache for unreadable objects afterwards, so wait until the cache
        // has seen these objects.
        if let Some(newest) = stand_ins.iter().map(|object| object.revision()).max() {
            shared.wait_passed(newest).await?;
        }
        let full = plan.limit != 0 && items.len() == plan.limit;
        if full || !answer.more || got == 0 {
            return Ok(plan.listed(items, revision, answer.count.saturating_sub(seen)));
        }
        start = answer.items.last().map(|last| format!("{}\0", last.key));
        size = (size * 2).min(PAGE_MAX);
    }
}

fn refused(
    shared: &SharedCache,
    plan: &ListPlan<'_>,
    revision: Revision,
    error: StorageError,
) -> CacheError {
    match error {
        StorageError::Compacted { .. } if plan.query.continue_token.is_some() => {
            let token = ContinueToken { revision: None, start: plan.start.clone() };
            CacheError::continue_expired(token.encode())
        }
        StorageError::Compacted { .. } => CacheError::list_expired(),
        // Compat: while the cache cannot be filled, the store serves only lists with a limit and
        // without a selector.
        StorageError::Unreadable(_)
            if (plan.limit == 0 || !plan.selects_all()) && !shared.look(|state| state.ready) =>
        {
            CacheError::NotReady
        }
        StorageError::FutureRevision => CacheError::TooLargeResourceVersion {
            asked: revision,
            current: shared.passed(),
            retry_after_seconds: 0,
        },
        error => CacheError::Storage(error),
    }
}
