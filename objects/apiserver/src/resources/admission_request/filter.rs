//! Which requests a webhook, a policy or a binding selects.

use std::sync::Arc;

use schema::Value;

use super::AdmissionRequest;
use crate::registry::ServedResource;
use crate::selector::{LabelSelector, SelectorError};
use crate::status::Status;
use crate::tables::read::{items, text, text_or, texts};

/// The rules and selectors of a webhook, a policy or a binding.
#[derive(Debug)]
pub(crate) struct RequestFilter {
    /// None selects every resource.
    rules: Option<Vec<RequestRule>>,
    excluded: Vec<RequestRule>,
    /// Whether a rule also covers the other versions of its resources.
    takes_equivalents: bool,
    namespaces: Result<LabelSelector, SelectorError>,
    objects: Result<LabelSelector, SelectorError>,
}

impl RequestFilter {
    /// Reads a webhook. Without rules it selects nothing.
    pub(crate) fn of_webhook(webhook: &Value) -> Self {
        let rules = items(webhook, "rules").iter().map(RequestRule::read).collect();
        Self { rules: Some(rules), ..Self::of_policy(webhook) }
    }

    /// Reads `matchConstraints` or `matchResources`. Without rules they select every resource.
    pub(crate) fn of_policy(value: &Value) -> Self {
        let rules = |field| items(value, field).iter().map(RequestRule::read).collect::<Vec<_>>();
        Self {
            rules: Some(rules("resourceRules")).filter(|rules| !rules.is_empty()),
            excluded: rules("excludeResourceRules"),
            takes_equivalents: text(value, "matchPolicy") != "Exact",
            namespaces: LabelSelector::from_object(&value["namespaceSelector"]),
            objects: LabelSelector::from_object(&value["objectSelector"]),
        }
    }
}

/// Operations on resources; `*` stands for all of a list.
#[derive(Debug)]
struct RequestRule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    /// Resource and subresource.
    resources: Vec<(String, String)>,
    scope: String,
    /// Names of objects; empty for all.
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
    /// The version in which a filter selects the request; none if it does not select it.
    ///
    /// *Errors*: the namespace decides, and is missing.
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
        let row = &self.target().resource;
        if rules.iter().any(|rule| self.fits(rule, row)) {
            return Some(Arc::clone(row));
        }
        // All versions of a resource have one name: most rules need no search for them.
        let mut named = rules.iter().flat_map(|rule| &rule.resources);
        if !filter.takes_equivalents || !named.any(|(name, _)| name == "*" || name == row.plural())
        {
            return None;
        }
        let catalogue = self.registry.catalogue();
        let subresource = self.target().subresource.as_deref();
        let is_other = |other: &&Arc<ServedResource>| {
            other.folder == row.folder
                && !Arc::ptr_eq(other, row)
                && subresource.is_none_or(|name| other.facts.subresource(name).is_some())
        };
        // A rule for a version of a custom resource still applies when that is no longer served.
        let rows = match row.custom {
            Some(_) => catalogue.versions(row.group(), row.plural()),
            None => catalogue.resources(),
        };
        let others: Vec<_> = rows.iter().filter(is_other).collect();
        // Order: an earlier rule wins over an earlier version.
        let first = |rule| others.iter().find(|other| self.fits(rule, other));
        rules.iter().find_map(first).map(|other| Arc::clone(other))
    }

    fn fits(&self, rule: &RequestRule, row: &ServedResource) -> bool {
        let has = |list: &[String], wanted: &str| list.iter().any(|it| it == "*" || it == wanted);
        let subresource = self.target().subresource.as_deref().unwrap_or_default();
        let is_resource = |(resource, sub): &(String, String)| {
            (resource == "*" || resource == row.plural()) && (sub == "*" || sub == subresource)
        };
        let is_in_namespace = !row.rule.is_namespace && !self.target().namespace.is_empty();
        let is_in_scope = match rule.scope.as_str() {
            "Namespaced" => is_in_namespace,
            "Cluster" => !is_in_namespace,
            _ => true,
        };
        is_in_scope
            && has(&rule.operations, self.operation())
            && has(&rule.groups, row.group())
            && has(&rule.versions, &row.facts.version)
            && rule.resources.iter().any(is_resource)
            && (rule.names.is_empty() || rule.names.iter().any(|name| name == self.name()))
    }

    /// Whether the new object or the old one has the labels that a filter asks for.
    fn selects_object(&self, filter: &RequestFilter) -> Result<bool, Status> {
        let selector = filter.objects.as_ref().map_err(Status::internal)?;
        if selector.is_everything() {
            return Ok(true);
        }
        if self.target().is_connection() {
            // Compat: options cannot have labels, so not even a selector of missing ones matches.
            return Ok(false);
        }
        let is_scale = self.target().subresource.as_deref() == Some("scale");
        let labels = |object: &Value| match is_scale {
            // A scale has none.
            true => Value::Null,
            false => object["metadata"]["labels"].clone(),
        };
        let mut objects = [self.admission.new, self.admission.old].into_iter().flatten();
        Ok(objects.any(|object| selector.matches(&labels(object))))
    }

    /// Whether the request's namespace has them. What is in none is always selected.
    async fn selects_namespace(&self, filter: &RequestFilter) -> Result<bool, Status> {
        let selector = filter.namespaces.as_ref().map_err(Status::internal)?;
        let (name, target) = (self.namespace(), self.target());
        let is_whole = target.resource.rule.is_namespace && target.subresource.is_none();
        // A namespace with a `generateName` has no name yet, but it has labels.
        if (name.is_empty() && !is_whole) || selector.is_everything() {
            return Ok(true);
        }
        // The new labels count, not those that are cached.
        if let Some(new) = self.admission.new.filter(|_| is_whole) {
            return Ok(selector.matches(&new["metadata"]["labels"]));
        }
        let Some(row) = self.registry.namespaces() else { return Ok(true) };
        if let Some(found) = self.registry.cache(&row).peek(None, name) {
            return Ok(selector.matches(found.labels()));
        }
        let found = self.registry.newest(&row, "", name).await?;
        let found = found.ok_or_else(|| Status::not_found("", row.plural(), name))?;
        Ok(selector.matches(&found.value["metadata"]["labels"]))
    }
}
