//! Get, list and watch: parses the options and selectors, and delegates the rest to the cache.

use std::time::Duration;

use api_base::selector::{FieldLabels, Lookup, Selector};
use api_base::status::Status;
use api_storage::cache::{ListPage, ListQuery, Match, Object, Selection, WatchQuery, Watcher};

use super::options::{GetOptions, ListOptions};
use super::request::{Target, VerbResponse};
use super::served_resource::ServedResource;
use super::{Registry, errors};

/// The minimum duration of a watch for which the client sets no timeout. The actual duration is
/// random, up to twice this value.
const WATCH_SECONDS_MIN: u64 = 1800;

/// The maximum timeout of a watch, which is over a century. A longer timeout could overflow the
/// clock.
const WATCH_SECONDS_MAX: u64 = 1 << 32;

impl Registry {
    pub(crate) async fn get_object(
        &self,
        target: &Target,
        options: &GetOptions,
    ) -> Result<VerbResponse, Status> {
        let resource = &*target.resource;
        let namespace = resource.namespaced().then_some(target.namespace.as_str());
        let version = Some(options.resource_version.as_str()).filter(|text| !text.is_empty());
        let found = self
            .cache(resource)
            .get(namespace, &target.name, version)
            .await
            .map_err(|error| errors::from_cache_error(resource, "get", error))?;
        match found {
            Some(object) => Ok(VerbResponse::object(resource.to_served_json(&object))),
            None => Err(Status::not_found(resource.group(), resource.plural(), &target.name)),
        }
    }

    /// Waits until the cache has reached the `resourceVersion` of a get request. *Errors*: the same
    /// as for the get itself.
    pub async fn wait_for_version(
        &self,
        target: &Target,
        options: &GetOptions,
    ) -> Result<(), Status> {
        let (resource, version) = (&*target.resource, options.resource_version.as_str());
        if version.is_empty() {
            return Ok(());
        }
        let namespace = resource.namespaced().then_some(target.namespace.as_str());
        let found = self.cache(resource).get(namespace, &target.name, Some(version)).await;
        found.map(drop).map_err(|error| errors::from_cache_error(resource, "get", error))
    }

    /// Lists the stored objects, bypassing a kind's own handling of the request.
    pub async fn list_objects(
        &self,
        target: &Target,
        options: &ListOptions,
    ) -> Result<ListPage, Status> {
        let resource = &*target.resource;
        let scope = ReadScope::read(target, options)?;
        let non_empty = |text: &String| (!text.is_empty()).then(|| text.clone());
        // Compat: a list that names a single object has no further page.
        let is_single = scope.name.is_some() && scope.namespace.is_some() == resource.namespaced();
        let query = ListQuery {
            skips_unreadable: false,
            namespace: scope.namespace.clone(),
            name: scope.name.clone(),
            resource_version: non_empty(&options.resource_version),
            resource_version_match: match options.resource_version_match.as_str() {
                "Exact" => Some(Match::Exact),
                "NotOlderThan" => Some(Match::NotOlderThan),
                _ => None,
            },
            limit: if is_single { 0 } else { usize::try_from(options.limit).unwrap_or(0) },
            continue_token: non_empty(&options.continue_token),
            selection: scope.selection.clone(),
        };
        let listed = self.cache(resource).list(query).await;
        self.check_named(resource, &scope)?;
        listed.map_err(|error| errors::from_cache_error(resource, "list", error))
    }

    /// Fails like a get if a list or watch selects a single object by name and that object is
    /// unreadable. A kubelet would otherwise conclude that its Secret does not exist.
    fn check_named(&self, resource: &ServedResource, scope: &ReadScope) -> Result<(), Status> {
        if scope.name.is_none() || (resource.namespaced() && scope.namespace.is_none()) {
            return Ok(());
        }
        self.check_readable(resource, scope.namespace.as_deref(), scope.name.as_deref())
    }

    pub(crate) async fn watch_objects(
        &self,
        target: &Target,
        options: &ListOptions,
    ) -> Result<Watcher, Status> {
        let resource = &*target.resource;
        let scope = ReadScope::read(target, options)?;
        self.check_named(resource, &scope)?;
        let seconds = match options.timeout_seconds {
            // Compat: a timeout of zero is treated as unset, so the server chooses the timeout.
            None | Some(0) => WATCH_SECONDS_MIN + self.seams().entropy.next() % WATCH_SECONDS_MIN,
            Some(seconds) => u64::try_from(seconds).unwrap_or(0).min(WATCH_SECONDS_MAX),
        };
        let query = WatchQuery {
            namespace: scope.namespace,
            name: scope.name,
            resource_version: Some(options.resource_version.clone()).filter(|s| !s.is_empty()),
            send_initial_events: options.send_initial_events,
            bookmarks: options.allow_watch_bookmarks,
            timeout: Some(Duration::from_secs(seconds)),
            selection: scope.selection,
        };
        let watcher = self.cache(resource).watch(query).await;
        watcher.map_err(|error| errors::from_cache_error(resource, "watch", error))
    }
}

/// The objects that a list or watch selects.
struct ReadScope {
    namespace: Option<String>,
    name: Option<String>,
    selection: Selection,
}

impl ReadScope {
    fn read(target: &Target, options: &ListOptions) -> Result<Self, Status> {
        let resource = &*target.resource;
        let own: Vec<&str>;
        let fields = match &resource.custom {
            Some(rules) => {
                let metadata: &[&str] = &["metadata.name", "metadata.namespace"];
                let metadata = &metadata[..if resource.namespaced() { 2 } else { 1 }];
                let selectable = rules.selectable.iter().map(|path| path.as_str());
                own = metadata.iter().copied().chain(selectable).collect();
                FieldLabels::of(&own)
            }
            None => resource.rule.fields,
        };
        let selector = Selector::parse(&options.label_selector, &options.field_selector, &fields)
            .map_err(|error| Status::bad_request(error.to_string()))?;
        let exact = |field: &str| {
            let mut terms = selector.fields.terms().iter();
            let found = terms.rfind(|term| term.equal && term.field == field);
            found.map(|term| term.value.clone()).filter(|value| !value.is_empty())
        };
        let named = Some(target.name.clone()).filter(|name| !name.is_empty());
        if named.is_some() && !options.field_selector.is_empty() && named != exact("metadata.name")
        {
            let message = "fieldSelector metadata.name doesn't match requested name";
            return Err(Status::bad_request(message));
        }
        let name = named.or_else(|| exact("metadata.name"));
        let namespace = Some(target.namespace.clone())
            .filter(|namespace| resource.namespaced() && !namespace.is_empty())
            .or_else(|| exact("metadata.namespace").filter(|_| resource.namespaced()));
        let required = selector.fields.terms().iter().filter(|term| {
            term.equal && !term.value.is_empty() && !term.field.starts_with("metadata.")
        });
        // A name, such as that of a node, selects fewer objects than a phase or a flag.
        let required = required.min_by_key(|term| !term.field.to_lowercase().ends_with("name"));
        let required = required.map(|term| (term.field.clone(), term.value.clone()));
        let mut selection = if selector.is_everything() {
            Selection::default()
        } else {
            Selection::by(move |object| selector.matches(object.labels(), &Fields(object)))
        };
        if let Some((field, value)) = required {
            selection = selection.requiring(&field, &value);
        }
        Ok(Self { namespace, name, selection })
    }
}

struct Fields<'a>(&'a Object);

impl Lookup for Fields<'_> {
    fn lookup(&self, name: &str) -> Option<&str> {
        self.0.field(name)
    }
}
