//! Matches requests against the rules and selectors of a webhook, a policy or a binding.

use std::sync::Arc;

use api_base::selector::{LabelSelector, SelectorError};
use api_base::status::Status;
use api_base::tables::read::{items, text, text_or, texts};
use registry::ServedResource;
use schema::Value;

use super::AdmissionRequest;
use crate::NAMESPACES;

/// The rules and selectors of a webhook, a policy or a binding.
#[derive(Debug)]
pub(crate) struct RequestFilter {
    /// The resource rules. `None` matches every resource.
    rules: Option<Vec<RequestRule>>,
    excluded: Vec<RequestRule>,
    /// Whether a rule also matches the other API versions of its resources (`matchPolicy:
    /// Equivalent`).
    matches_equivalents: bool,
    namespaces: Result<LabelSelector, SelectorError>,
    objects: Result<LabelSelector, SelectorError>,
}

impl RequestFilter {
    /// Builds the filter of a webhook. A webhook without rules matches no request.
    pub(crate) fn from_webhook(webhook: &Value) -> Self {
        let rules = items(webhook, "rules").iter().map(RequestRule::read).collect();
        Self { rules: Some(rules), ..Self::from_policy(webhook) }
    }

    /// Builds a filter from `matchConstraints` or `matchResources`. Without rules, the filter
    /// matches every resource.
    pub(crate) fn from_policy(value: &Value) -> Self {
        let rules = |field| items(value, field).iter().map(RequestRule::read).collect::<Vec<_>>();
        Self {
            rules: Some(rules("resourceRules")).filter(|rules| !rules.is_empty()),
            excluded: rules("excludeResourceRules"),
            matches_equivalents: text(value, "matchPolicy") != "Exact",
            namespaces: LabelSelector::from_object(&value["namespaceSelector"]),
            objects: LabelSelector::from_object(&value["objectSelector"]),
        }
    }
}

/// A rule that matches operations on resources. In its lists of operations, groups, versions and
/// resources, `*` matches any value.
#[derive(Debug)]
struct RequestRule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    /// Pairs of resource and subresource.
    resources: Vec<(String, String)>,
    scope: String,
    /// The object names that the rule matches. An empty list matches all names.
    names: Vec<String>,
}

impl RequestRule {
    fn read(rule: &Value) -> Self {
        let list =
            |field: &'static str| texts(rule, field).into_iter().map(str::to_owned).collect();
        let resources = texts(rule, "resources").into_iter().map(|text| {
            let (resource, subresource) = text.split_once('/').unwrap_or((text, ""));
            (resource.to_owned(), subresource.to_owned())
        });
        Self {
            operations: list("operations"),
            groups: list("apiGroups"),
            versions: list("apiVersions"),
            resources: resources.collect(),
            names: list("resourceNames"),
            scope: text_or(rule, "scope", "*").to_owned(),
        }
    }
}

impl AdmissionRequest<'_> {
    /// Returns the API version of the resource in which a filter matches the request, or `None` if
    /// the filter does not match.
    ///
    /// *Errors*: the result depends on the labels of a namespace that does not exist.
    pub(crate) async fn version_for(
        &self,
        filter: &RequestFilter,
    ) -> Result<Option<Arc<ServedResource>>, Status> {
        let version = match &filter.rules {
            Some(rules) => self.matched_version(filter, rules),
            None => Some(Arc::clone(&self.target().resource)),
        };
        let is_selected = version.is_some()
            && self.matched_version(filter, &filter.excluded).is_none()
            && self.selects_object(filter)?
            && self.selects_namespace(filter).await?;
        Ok(version.filter(|_| is_selected))
    }

    fn matched_version(
        &self,
        filter: &RequestFilter,
        rules: &[RequestRule],
    ) -> Option<Arc<ServedResource>> {
        let served = &self.target().resource;
        if rules.iter().any(|rule| self.matches_rule(rule, served)) {
            return Some(Arc::clone(served));
        }
        // All versions of a resource have the same plural name, so for most rules the search for
        // other versions can be skipped.
        let mut named = rules.iter().flat_map(|rule| &rule.resources);
        if !filter.matches_equivalents
            || !named.any(|(name, _)| name == "*" || name == served.plural())
        {
            return None;
        }
        let catalogue = self.cluster.catalogue();
        let subresource = self.target().subresource.as_deref();
        let is_other = |other: &&Arc<ServedResource>| {
            other.folder == served.folder
                && !Arc::ptr_eq(other, served)
                && subresource.is_none_or(|name| other.facts.subresource(name).is_some())
        };
        // A rule for a version of a custom resource still applies after that version stops being
        // served.
        let candidates = match served.custom {
            Some(_) => catalogue.versions(served.group(), served.plural()),
            None => catalogue.resources(),
        };
        let others: Vec<_> = candidates.iter().filter(is_other).collect();
        // Order: the first matching rule wins, and then the first version that matches that rule.
        let first = |rule| others.iter().find(|other| self.matches_rule(rule, other));
        rules.iter().find_map(first).map(|other| Arc::clone(other))
    }

    fn matches_rule(&self, rule: &RequestRule, served: &ServedResource) -> bool {
        let has = |list: &[String], wanted: &str| list.iter().any(|it| it == "*" || it == wanted);
        let subresource = self.target().subresource.as_deref().unwrap_or_default();
        let is_resource = |(resource, sub): &(String, String)| {
            (resource == "*" || resource == served.plural()) && (sub == "*" || sub == subresource)
        };
        let is_in_namespace = !served.rule.is_namespace && !self.target().namespace.is_empty();
        let is_in_scope = match rule.scope.as_str() {
            "Namespaced" => is_in_namespace,
            "Cluster" => !is_in_namespace,
            _ => true,
        };
        is_in_scope
            && has(&rule.operations, self.operation())
            && has(&rule.groups, served.group())
            && has(&rule.versions, &served.facts.version)
            && rule.resources.iter().any(is_resource)
            && (rule.names.is_empty() || rule.names.iter().any(|name| name == self.name()))
    }

    /// Returns whether the new or the old object matches the filter's object selector.
    fn selects_object(&self, filter: &RequestFilter) -> Result<bool, Status> {
        let selector = filter.objects.as_ref().map_err(Status::internal)?;
        if selector.is_everything() {
            return Ok(true);
        }
        if self.target().is_connection() {
            // Compat: the options object of a CONNECT request cannot have labels, so not even a
            // selector for absent labels matches.
            return Ok(false);
        }
        let is_scale = self.target().subresource.as_deref() == Some("scale");
        let labels = |object: &Value| match is_scale {
            // A Scale object has no labels.
            true => Value::Null,
            false => object["metadata"]["labels"].clone(),
        };
        let mut objects = [self.new, self.attributes.old].into_iter().flatten();
        Ok(objects.any(|object| selector.matches(&labels(object))))
    }

    /// Returns whether the request's namespace matches the filter's namespace selector.
    /// Cluster-scoped objects other than namespaces always match.
    async fn selects_namespace(&self, filter: &RequestFilter) -> Result<bool, Status> {
        let selector = filter.namespaces.as_ref().map_err(Status::internal)?;
        let (name, target) = (self.namespace(), self.target());
        let is_namespace_object = target.resource.rule.is_namespace && target.subresource.is_none();
        // A namespace with a `generateName` has no name yet, but it has labels.
        if (name.is_empty() && !is_namespace_object) || selector.is_everything() {
            return Ok(true);
        }
        // For a write to a namespace, match its new labels rather than the cached labels.
        if let Some(new) = self.new.filter(|_| is_namespace_object) {
            return Ok(selector.matches(&new["metadata"]["labels"]));
        }
        if let Some(found) = self.cluster.peek(NAMESPACES, "", name) {
            return Ok(selector.matches(found.labels()));
        }
        let found = self.cluster.get(NAMESPACES, "", name).await?;
        let found = found.ok_or_else(|| Status::not_found("", "namespaces", name))?;
        Ok(selector.matches(&found["metadata"]["labels"]))
    }
}
