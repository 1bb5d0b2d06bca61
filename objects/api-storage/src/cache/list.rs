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
use super::state::{CacheState, SharedCache};
use super::token::ContinueToken;
use super::{CacheError, ListPage, ListQuery, Match, Object, ObjectError, unreadable};
use crate::storage::{PageRequest, Revision, StorageError, StoredValue};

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

/// The cached state from which a list is served.
struct ListSource {
    snapshot: CacheSnapshot,
    revision: Revision,
    /// Whether a search by field finds every object that matters. A placeholder has no fields.
    is_indexed: bool,
}

impl ListSource {
    fn new(state: &CacheState, snapshot: CacheSnapshot, revision: Revision) -> Self {
        Self { snapshot, revision, is_indexed: state.unreadable.is_empty() }
    }
}

/// A list query with its resource version and continue token parsed.
struct ListPlan<'a> {
    query: &'a ListQuery,
    consistency: ListState,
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
        // Compat: a list with `resourceVersion=0` ignores the limit and returns all objects.
        let limit = if version == Some("0") { 0 } else { query.limit };
        if let Some(token) = &query.continue_token {
            let token = ContinueToken::decode(token)?;
            if !matches!(version, None | Some("" | "0")) {
                return Err(CacheError::BadRequest(
                    "specifying resource version is not allowed when using continue".to_owned(),
                ));
            }
            let consistency = token.revision.map_or(ListState::Newest, ListState::Exact);
            return Ok(ListPlan { query, consistency, scope, start: token.start, limit });
        }
        let revision = parse_resource_version(version).map_err(|_| {
            let text = invalid_resource_version(version.unwrap_or_default());
            CacheError::BadRequest(format!("invalid resource version: {text}"))
        })?;
        let unset = matches!(version, None | Some(""));
        let consistency = match query.resource_version_match {
            Some(Match::Exact) => ListState::Exact(revision),
            None if unset => ListState::Newest,
            // Compat: with a limit, a `resourceVersion` without `resourceVersionMatch` means
            // exactly that revision.
            None if query.limit > 0 && revision != Revision::NONE => ListState::Exact(revision),
            None | Some(Match::NotOlderThan) => ListState::NotOlder(revision),
        };
        Ok(ListPlan { query, consistency, scope, start: String::new(), limit })
    }

    fn matches(&self, object: &Object) -> bool {
        let named = self.query.name.as_ref().is_none_or(|name| object.name() == name);
        named && (object.is_placeholder() || self.query.selection.matches(object))
    }

    fn selects_all(&self) -> bool {
        self.query.name.is_none() && self.query.selection.is_all()
    }

    /// Returns the requested page of a snapshot.
    fn page_from_snapshot(&self, source: &ListSource) -> ListPage {
        let snapshot = &source.snapshot;
        let (mut from, to) = snapshot.range(&self.scope);
        if !self.start.is_empty() {
            from = from.max(snapshot.seek(&format!("{}{}", self.scope, self.start))).min(to);
        }
        let limit = if self.limit == 0 { usize::MAX } else { self.limit };
        let mut items = Vec::new();
        if self.selects_all() {
            items.reserve(limit.min(snapshot.distance(from, to)));
        }
        let mut select = |objects: &mut dyn Iterator<Item = &Arc<Object>>| {
            items.extend(objects.filter(|object| self.matches(object)).take(limit).cloned());
        };
        match self.query.selection.term(self.query.name.as_deref()).filter(|_| source.is_indexed) {
            Some(term) => select(&mut snapshot.between_with(from, to, &term)),
            None => select(&mut snapshot.between(from, to)),
        }
        let last = items.last().filter(|_| items.len() == limit);
        let left = last.map_or(0, |it| snapshot.distance(snapshot.seek(it.relative_key()), to) - 1);
        self.build_page(items, source.revision, left)
    }

    /// Assembles a page. `left` is the number of objects that follow the last item.
    fn build_page(&self, items: Vec<Arc<Object>>, revision: Revision, left: usize) -> ListPage {
        let last = items.last().filter(|_| left > 0);
        let continue_token = last.map(|last| {
            let key = last.relative_key().strip_prefix(&self.scope).unwrap_or(last.relative_key());
            ContinueToken::after(key, revision).encode()
        });
        let remaining = (continue_token.is_some() && self.selects_all()).then_some(left);
        ListPage { items, revision, continue_token, remaining }
    }
}

/// Serves a list request.
pub(super) async fn list(shared: &SharedCache, query: &ListQuery) -> Result<ListPage, CacheError> {
    let plan = ListPlan::new(shared, query)?;
    let mut page = match plan.consistency {
        ListState::Newest => list_latest(shared, &plan).await,
        ListState::NotOlder(revision) => {
            shared.wait_ready().await?;
            shared.wait_for_revision(revision).await?;
            Ok(list_cached(shared, &plan))
        }
        ListState::Exact(revision) => list_exact(shared, &plan, revision).await,
    }?;
    if query.skips_unreadable {
        page.items.retain(|it| !it.is_placeholder());
    }
    match unreadable::find_page_error(&page.items) {
        None => Ok(page),
        // Compat: only a list with a limit and without a selector names the objects.
        Some(error) if query.limit > 0 && plan.selects_all() => Err(error),
        Some(_) => Err(CacheError::Incomplete),
    }
}

fn list_cached(shared: &SharedCache, plan: &ListPlan<'_>) -> ListPage {
    let source = shared.with_state(|it| ListSource::new(it, it.snapshot.clone(), it.synced));
    plan.page_from_snapshot(&source)
}

/// Serves a consistent list from the cache once the cache has caught up. Falls back to the store if
/// the cache does not catch up in time or the store sends no progress notifications.
async fn list_latest(shared: &SharedCache, plan: &ListPlan<'_>) -> Result<ListPage, CacheError> {
    if shared.supports_progress.load(Ordering::Relaxed) && shared.with_state(|state| state.ready) {
        let (synced, restores_seen) =
            shared.with_state(|state| (state.synced, state.restores_seen));
        let revision = shared.storage.current_revision().await?;
        if revision < synced {
            shared.announce_restore(restores_seen);
        } else if shared.wait_for_revision(revision).await.is_ok() {
            return Ok(list_cached(shared, plan));
        }
    }
    list_from_store(shared, plan, Revision::NONE).await
}

async fn list_exact(
    shared: &SharedCache,
    plan: &ListPlan<'_>,
    revision: Revision,
) -> Result<ListPage, CacheError> {
    if shared.with_state(|state| state.ready) {
        shared.wait_for_revision(revision).await?;
        let source = shared.with_state(|it| Some(ListSource::new(it, it.at(revision)?, revision)));
        if let Some(source) = source {
            return Ok(plan.page_from_snapshot(&source));
        }
    }
    list_from_store(shared, plan, revision).await
}

/// Serves a list from the store, reading page by page until the limit is reached.
async fn list_from_store(
    shared: &SharedCache,
    plan: &ListPlan<'_>,
    revision: Revision,
) -> Result<ListPage, CacheError> {
    let prefix = format!("{}{}", shared.shape.prefix, plan.scope);
    let mut start = (!plan.start.is_empty()).then(|| format!("{prefix}{}", plan.start));
    let (mut items, mut revision) = (Vec::new(), revision);
    // Compat: only the cache ignores the limit of a list with `resourceVersion=0`.
    let limit = plan.query.limit;
    let mut size = if limit == 0 { PAGE_MAX } else { limit };
    loop {
        let page = PageRequest { prefix: &prefix, start: start.as_deref(), limit: size, revision };
        let response = match shared.storage.page(page).await {
            Ok(response) => response,
            Err(error) => return Err(to_cache_error(shared, plan, revision, error)),
        };
        revision = response.revision;
        let (mut seen, got) = (0, response.items.len());
        // After a restore, an equal revision does not imply an equal object.
        let restores = *shared.restores.subscribe().borrow();
        let may_reuse = shared.with_state(|state| state.restores_seen == restores);
        for stored in &response.items {
            if limit != 0 && items.len() == limit {
                break;
            }
            seen += 1;
            let Ok(object) = read_unless_cached(shared, stored, may_reuse) else { continue };
            if plan.matches(&object) {
                items.push(object);
            }
        }
        let full = limit != 0 && items.len() == limit;
        if full || !response.more || got == 0 {
            return Ok(plan.build_page(items, revision, response.count.saturating_sub(seen)));
        }
        start = response.items.last().map(|last| format!("{}\0", last.key));
        size = (size * 2).min(PAGE_MAX);
    }
}

/// Decodes a stored value, unless the cache has the same revision of the object.
fn read_unless_cached(
    shared: &SharedCache,
    stored: &StoredValue,
    may_reuse: bool,
) -> Result<Arc<Object>, ObjectError> {
    let key = shared.shape.relative_key_of(&stored.key).filter(|_| may_reuse);
    match key.and_then(|key| shared.cached(key)) {
        Some(it) if it.revision() == stored.revision && it.read_error().is_none() => Ok(it),
        _ => shared.read_or_placeholder(stored),
    }
}

fn to_cache_error(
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
        StorageError::FutureRevision => CacheError::TooLargeResourceVersion {
            requested: revision,
            current: shared.synced_revision(),
            retry_after_seconds: 0,
        },
        error => CacheError::Storage(error),
    }
}
