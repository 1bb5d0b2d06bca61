//! Parses the lines of the facts file that describe resources and deprecated kinds.
//!
//! Must not know: types.

use super::{LineError, split_group_version};
use crate::types::{Deprecation, Name, ResourceFacts, Schema, SubresourceFacts};

pub(super) fn resource(rest: &str, schema: &Schema) -> Result<ResourceFacts, LineError> {
    let words: Vec<&str> = rest.split(' ').collect();
    let [group_version, plural, singular, kind, scope, options @ ..] = words.as_slice() else {
        return Err(LineError::Missing("version, plural, singular, kind and scope"));
    };
    let (group, version) = split_group_version(group_version);
    let mut resource = ResourceFacts {
        group: group.into(),
        version: version.into(),
        plural: (*plural).into(),
        singular: (*singular).into(),
        kind: (*kind).into(),
        namespaced: match *scope {
            "namespaced" => true,
            "cluster" => false,
            other => return Err(LineError::unknown("scope", other)),
        },
        short_names: Vec::new(),
        categories: Vec::new(),
        verbs: Vec::new(),
        storage_version_hash: Name::default(),
        returns_deleted: false,
        subresources: Vec::new(),
        deprecated: schema.deprecation(group, version, kind).cloned(),
    };
    for option in options {
        // Split at the first `=`, because a base64 hash itself ends in `=`.
        let (name, value) =
            option.split_once('=').ok_or(LineError::Missing("value of an option"))?;
        match name {
            "verbs" => resource.verbs = names(value),
            "short" => resource.short_names = names(value),
            "categories" => resource.categories = names(value),
            "hash" => resource.storage_version_hash = value.into(),
            "deletion" if value == "object" => resource.returns_deleted = true,
            other => return Err(LineError::unknown("word", other)),
        }
    }
    Ok(resource)
}

pub(super) fn subresource(rest: &str) -> Result<SubresourceFacts, LineError> {
    let words: Vec<&str> = rest.split(' ').collect();
    let [name, group_version, kind, verbs] = words.as_slice() else {
        return Err(LineError::Missing("name, version, kind and verbs"));
    };
    let (group, version) = split_group_version(group_version);
    Ok(SubresourceFacts {
        name: (*name).into(),
        kind: (*kind).into(),
        group: group.into(),
        version: version.into(),
        verbs: names(verbs.strip_prefix("verbs=").ok_or(LineError::Missing("verbs"))?),
    })
}

/// Splits a comma-separated list of names.
fn names(text: &str) -> Vec<Name> {
    text.split(',').map(Name::from).collect()
}

pub(super) fn deprecation<'text>(
    words: impl Iterator<Item = &'text str>,
) -> Result<Option<Deprecation>, LineError> {
    let mut found = None;
    for word in words {
        let (name, value) = word.split_once('=').ok_or(LineError::Missing("value of an option"))?;
        let deprecation = found.get_or_insert_with(|| Deprecation {
            since: Name::default(),
            removed_in: None,
            replacement: None,
        });
        match name {
            "since" => deprecation.since = value.into(),
            "removed" => deprecation.removed_in = Some(value.into()),
            "replacement" => {
                let named = value.split_once(',');
                deprecation.replacement =
                    named.map(|(version, kind)| (version.into(), kind.into()));
            }
            other => return Err(LineError::unknown("word", other)),
        }
    }
    Ok(found)
}
