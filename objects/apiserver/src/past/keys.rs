//! Maps between storage keys and objects, including the objects of kinds that no longer exist.

use std::collections::HashMap;
use std::sync::Arc;

use api_base::access::action::ActedOn;
use api_base::status::{Status, qualified};
use registry::{Catalogue, ServedResource};

/// The built-in resources by their key prefixes.
pub(crate) struct KeyLayout(HashMap<String, Arc<ServedResource>>);

/// The parts of an object's storage key.
#[derive(Clone, Copy)]
pub(super) struct ObjectKey<'a> {
    pub(super) key: &'a str,
    pub(super) built_in: Option<&'a ServedResource>,
    pub(super) group: &'a str,
    pub(super) plural: &'a str,
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
}

impl KeyLayout {
    pub(crate) fn new(catalogue: &Catalogue) -> Self {
        let stored =
            catalogue.resources().iter().filter(|it| it.custom.is_none() && it.is_stored_version());
        Self(stored.map(|resource| (resource.folder.clone(), Arc::clone(resource))).collect())
    }

    pub(super) fn parse<'a>(&'a self, key: &'a str) -> Option<ObjectKey<'a>> {
        let mut folders = key.match_indices('/').skip(1).take(2).map(|(end, _)| &key[..=end]);
        let built_in = folders.find_map(|folder| self.0.get(folder)).map(|it| &**it);
        let (group, plural, rest) = match built_in {
            Some(resource) => (resource.group(), resource.plural(), &key[resource.folder.len()..]),
            None => {
                let mut parts = key.splitn(4, '/').skip(1);
                (parts.next().filter(|group| group.contains('.'))?, parts.next()?, parts.next()?)
            }
        };
        let (namespace, name) = rest.split_once('/').unwrap_or(("", rest));
        Some(ObjectKey { key, built_in, group, plural, namespace, name })
    }
}

impl<'a> ObjectKey<'a> {
    /// Returns whether the object belongs to the built-in resource with this plural name.
    pub(super) fn is(&self, plural: &str) -> bool {
        self.built_in.is_some() && self.plural == plural
    }

    /// Returns whether the object is an Event or a Lease, which change all the time.
    pub(super) fn is_transient(&self) -> bool {
        self.is("events") || self.is("leases")
    }

    /// Returns the namespace in which the object is authorized.
    pub(super) fn scope(&self) -> &'a str {
        if self.is("namespaces") { self.name } else { self.namespace }
    }

    pub(super) fn resource(&self) -> String {
        qualified(self.group, self.plural)
    }

    /// Returns the target of a request that lists or creates such objects.
    pub(super) fn collection(&self) -> ActedOn<'a> {
        ActedOn { namespace: self.namespace, name: "", ..self.acted_on() }
    }

    pub(super) fn acted_on(&self) -> ActedOn<'a> {
        let Self { group, plural: resource, name, .. } = *self;
        ActedOn { group, resource, namespace: self.scope(), name, ..ActedOn::default() }
    }
}

/// The objects that a request names. An empty field selects all.
#[derive(Clone)]
pub(crate) struct ObjectSelection {
    folder: String,
    namespace: String,
    name: String,
}

impl ObjectSelection {
    /// Resolves a resource as kubectl does. A deleted kind needs the form `PLURAL.GROUP`.
    pub(crate) fn new(
        catalogue: &Catalogue,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Self, Status> {
        let resource = resource.trim().to_lowercase();
        let (given, group) = resource.split_once('.').unwrap_or((&resource, ""));
        let matches = catalogue.resources().iter().filter(|it| {
            let mut names = [&it.facts.plural, &it.facts.singular, &it.facts.kind]
                .into_iter()
                .chain(&it.facts.short_names);
            let group = group
                .strip_prefix(it.facts.version.as_str())
                .and_then(|rest| rest.strip_prefix('.'))
                .unwrap_or(group);
            names.any(|name| name.eq_ignore_ascii_case(given)) && ["", it.group()].contains(&group)
        });
        let folder = match matches.min_by_key(|it| (it.custom.is_some(), !it.group().is_empty())) {
            _ if resource.is_empty() => String::new(),
            Some(served) => served.folder.clone(),
            None if group.contains('.') => format!("/{group}/{given}/"),
            None => {
                return Err(Status::bad_request(format!(
                    "the server has no resource type {resource:?}; name a deleted type as PLURAL.GROUP"
                )));
            }
        };
        Ok(Self { folder, namespace: namespace.to_owned(), name: name.to_owned() })
    }

    pub(super) fn matches(&self, key: &ObjectKey<'_>) -> bool {
        let is_in_scope = ["", key.scope()].contains(&&*self.namespace);
        ["", key.name].contains(&&*self.name)
            && match self.folder.as_str() {
                "" => is_in_scope && !key.is_transient(),
                folder => key.key.starts_with(folder) && (is_in_scope || key.namespace.is_empty()),
            }
    }

    /// Returns the key of an imaginary selected object, if the selection is a whole resource in one
    /// namespace.
    pub(super) fn sample_key(&self, layout: &KeyLayout) -> Option<String> {
        Self { name: "any".to_owned(), ..self.clone() }
            .named_key(layout)
            .filter(|_| self.name.is_empty() && !self.namespace.is_empty())
    }

    /// Returns the key of the named object, or `None` if the selection is wider.
    pub(super) fn named_key(&self, layout: &KeyLayout) -> Option<String> {
        let Self { folder, namespace, name } = self;
        let is_namespaced =
            layout.0.get(folder).map_or(!namespace.is_empty(), |it| it.namespaced());
        let key = if is_namespaced {
            format!("{folder}{namespace}/{name}")
        } else {
            format!("{folder}{name}")
        };
        (!folder.is_empty() && !name.is_empty()).then_some(key)
    }
}
