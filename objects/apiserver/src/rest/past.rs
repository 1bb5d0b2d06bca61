//! Handles the requests for the past: the API below `/past/TIME`, and the group `past.engram.dev`.
//!
//! Invariant: the filters have authenticated, authorized and audited a request below `/past/TIME`
//! as the same request without that prefix, by today's rules.

use std::sync::Arc;
use std::time::Duration;

use api_base::access::path::{self, Path, ResourcePath};
use api_base::status::{Reason, Status};
use archive::{Target, parse_time};
use http::{Method, StatusCode};
use parking_lot::Mutex;
use registry::{Registry, RegistryOptions};
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use super::body::RequestBody;
use super::negotiate::Offer;
use super::request_info::RequestInfo;
use super::resource_request::context;
use super::response::{self, HttpResponse};
use super::{ApiState, Documents, pages, reviews, verbs, warnings};
use crate::controllers::custom_resources;
use crate::past::history::HistoryQuery;
use crate::past::keys::{KeyLayout, ObjectSelection};
use crate::past::undelete::UndeleteRequest;
use crate::past::{GROUP, PastReader, PastSource, require_past};

/// The number of points whose objects are kept at once.
const VIEWS_MAX: usize = 3;
const VIEW_IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// A larger response is not indented, which could make it a hundred times as large.
const INDENTED_BYTES_MAX: usize = 1 << 20;
const NO_ARCHIVE: &str = "this server keeps no history: start `engram dev` with --history, \
    `engram apiserver` with --history-url, or `engram cluster` with its local archive";

/// The archive, and the points that were read from it lately.
pub(crate) struct PastViews {
    source: PastSource,
    views: Mutex<Vec<PastView>>,
    opening: Arc<tokio::sync::Mutex<()>>,
}

/// The handlers over the objects of one point, and notes on what the archive lacks.
type OpenView = (Arc<ApiState>, Vec<String>);

struct PastView {
    at: Target,
    view: OpenView,
    used: Instant,
    /// Ends the view's watches, which would otherwise keep its memory.
    _closer: DropGuard,
}

/// Returns whether a request belongs to this module.
pub(super) fn is_for_past(info: &RequestInfo) -> bool {
    info.past.is_some()
        || matches!(&info.attributes.path, Path::Resource(path) if path.group == GROUP)
}

pub(super) async fn handle(
    state: &Arc<ApiState>,
    info: &RequestInfo,
    body: RequestBody<'_>,
) -> Result<HttpResponse, Status> {
    let past = state.past.as_ref().ok_or_else(|| Status::bad_request(NO_ARCHIVE))?;
    let (at, user) =
        (|| parse_point(info.past.as_deref().unwrap_or_default()), context(state, info));
    let path = match &info.attributes.path {
        Path::Resource(path) if info.past.is_none() => {
            return handle_query(state, &past.source, info, path).await;
        }
        Path::Resource(path) => path,
        Path::Page(page) => {
            // Today's discovery lets kubectl get as far as the request that shows the error.
            let segments = path::segments_of(page);
            let view = match (segments[0], at()) {
                ("api" | "apis" | "openapi", Ok(at)) if require_past(&user, "").await.is_ok() => {
                    past.open(state, at).await.ok()
                }
                _ => None,
            };
            return pages::handle(view.as_ref().map_or(state, |it| &it.0), info, &segments).await;
        }
    };
    if reviews::is_review(&path.group, &path.resource) {
        return verbs::handle(state, info, path, body).await;
    }
    require_past(&user, if path.group.is_empty() { path.scope() } else { &path.namespace }).await?;
    if info.writes() || info.is_connection() {
        return Err(Status::plain(
            405,
            Reason::MethodNotAllowed,
            "the past is read-only, and has no logs or containers",
        ));
    }
    let (view, notes) = past.open(state, at()?).await?;
    let mut response =
        verbs::handle(&view, &info.resolve_in(path, &view.registry.catalogue()), path, body)
            .await?;
    warnings::warn(&mut response, &notes);
    Ok(response)
}

/// Parses a revision or a timestamp. A relative time would name another point in each request.
fn parse_point(text: &str) -> Result<Target, Status> {
    match (text.parse(), parse_time(text)) {
        (Ok(revision), _) => Ok(Target::Revision(revision)),
        (_, Ok(time_ms)) if time_ms > archive::now_ms() => {
            Err(Status::bad_request(format!("{text} is in the future")))
        }
        (_, Ok(time_ms)) if text.contains(':') => Ok(Target::Time(time_ms)),
        _ => Err(Status::bad_request(
            "/past/ needs a revision, or a time such as 2026-01-31T14:05:00Z",
        )),
    }
}

async fn handle_query(
    state: &ApiState,
    source: &PastSource,
    info: &RequestInfo,
    path: &ResourcePath,
) -> Result<HttpResponse, Status> {
    info.query.check_complete()?;
    let (mut form, catalogue) = (info.form(Offer::Json)?, state.registry.catalogue());
    let text = |name| info.query.first(name).filter(|text| !text.is_empty());
    let time = |name| text(name).map(parse_time).transpose().map_err(Status::bad_request);
    let is_set = |name| info.query.flag(name).unwrap_or(false);
    let [resource, name] = ["resource", "name"].map(|it| text(it).unwrap_or_default());
    let objects = ObjectSelection::new(&catalogue, resource, &path.namespace, name)?;
    let (since_ms, layout) = (time("since")?.unwrap_or(0), Arc::new(KeyLayout::new(&catalogue)));
    let reader = PastReader {
        source,
        registry: &state.registry,
        context: context(state, info),
        layout,
        audit: info.audit_parent.as_deref(),
    };
    let document = match (&info.method, &*path.version, &*path.resource, &path.name) {
        (&Method::GET, "v1", "history", None) => {
            let until = time("until")?.map_or(Target::Latest, Target::Time);
            let (is_combined, includes_objects) = (is_set("combine"), is_set("objects"));
            reader
                .history(HistoryQuery { objects, since_ms, until, is_combined, includes_objects })
                .await?
        }
        (&Method::POST, "v1", "undeletions", None) => {
            let (at_ms, expected_revision) = (time("at")?, text("revision").map(str::to_owned));
            reader
                .undelete(UndeleteRequest {
                    object: objects,
                    since_ms,
                    at_ms,
                    expected_revision,
                    dry_run: is_set("dryRun"),
                })
                .await?
                .to_string()
        }
        _ => return Err(Status::no_such_path()),
    };
    form.pretty &= document.len() <= INDENTED_BYTES_MAX;
    Ok(response::json(StatusCode::OK, form, document.into()))
}

impl PastViews {
    /// Starts a task that closes idle views, and that ends with the returned value.
    pub(crate) fn start(source: PastSource) -> Arc<Self> {
        let past = Arc::new(Self { source, views: Mutex::default(), opening: Arc::default() });
        let weak = Arc::downgrade(&past);
        tokio::spawn(async move {
            let close_idle =
                |it: Arc<Self>| it.views.lock().retain(|it| it.used.elapsed() < VIEW_IDLE_TIMEOUT);
            while weak.upgrade().map(close_idle).is_some() {
                tokio::time::sleep(VIEW_IDLE_TIMEOUT / 10).await;
            }
        });
        past
    }

    fn find(&self, at: Target) -> Option<OpenView> {
        let mut views = self.views.lock();
        let found = views.iter_mut().find(|view| view.at == at)?;
        found.used = Instant::now();
        Some(found.view.clone())
    }

    /// *Cancellation*: a view that is being read is completed, for the client's next attempt.
    async fn open(self: &Arc<Self>, live: &Arc<ApiState>, at: Target) -> Result<OpenView, Status> {
        if let Some(view) = self.find(at) {
            return Ok(view);
        }
        let (past, live, turn) =
            (Arc::clone(self), Arc::clone(live), Arc::clone(&self.opening).lock_owned().await);
        let opening = tokio::spawn(async move {
            let _turn = turn;
            match past.find(at) {
                Some(view) => Ok(view),
                None => past.build(&live, at).await,
            }
        });
        opening.await.map_err(Status::internal)?
    }

    async fn build(&self, live: &ApiState, at: Target) -> Result<OpenView, Status> {
        let (storage, notes) = self.source.freeze(&live.registry, at).await?;
        let options = RegistryOptions::default();
        let registry =
            Registry::new(live.registry.kinds(), storage, options).map_err(Status::internal)?;
        custom_resources::serve_stored_definitions(&registry, &live.registry).await?;
        let documents = Documents::new(&registry, Arc::default(), Arc::clone(&live.apis)).into();
        let shutdown = live.shutdown.child_token();
        let _closer = shutdown.clone().drop_guard();
        let view = (
            Arc::new(ApiState { registry, documents, shutdown, past: None, ..live.clone() }),
            notes,
        );
        let mut views = self.views.lock();
        views.push(PastView { at, view: view.clone(), used: Instant::now(), _closer });
        views.sort_by_key(|view| std::cmp::Reverse(view.used));
        views.truncate(VIEWS_MAX);
        Ok(view)
    }
}
