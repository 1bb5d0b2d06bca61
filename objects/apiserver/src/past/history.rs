//! Lists the changes of objects with their times and authors.

use std::collections::BTreeSet;

use api_base::status::Status;
use archive::{Journal, KeyVersion, Target, format_time};
use registry::object;
use schema::Value;
use serde_json::json;

use super::keys::{ObjectKey, ObjectSelection};
use super::{PastReader, diff};

const ITEMS_MAX: usize = 10_000;
const RESPONSE_BYTES_MAX: usize = 16 << 20;

pub(crate) struct HistoryQuery {
    pub(crate) objects: ObjectSelection,
    pub(crate) since_ms: i64,
    pub(crate) until: Target,
    /// Whether all changes of an object are combined into one.
    pub(crate) is_combined: bool,
    pub(crate) includes_objects: bool,
}

/// One item of the response: the versions that follow the version `before`.
struct HistoryStep<'a> {
    key: ObjectKey<'a>,
    before: Option<&'a KeyVersion>,
    versions: &'a [KeyVersion],
    last: &'a KeyVersion,
}

impl PastReader<'_> {
    /// Returns the changes from old to new. The newest are kept if not all of them fit.
    pub(crate) async fn history(&self, query: HistoryQuery) -> Result<Value, Status> {
        let named = self.check_named(&query.objects).await?;
        let (sample, mut notes) = (query.objects.sample_key(&self.layout), Vec::new());
        if let Some(key) = sample.as_ref().and_then(|key| self.layout.parse(key)) {
            let denial = self.check_shown(&key, None).await.err();
            notes.extend(denial.map(|_| {
                format!("the {} that you may not list and get are left out", key.resource())
            }));
        }
        let objects = query.objects.clone();
        let journal =
            self.scan(query.since_ms, query.until, move |key| objects.matches(key)).await?;
        let mut steps = Vec::new();
        for (key, all) in self.list(&journal) {
            // The version from before the period is shown only for a named object.
            let skipped = usize::from(all[0].is_initial && (query.is_combined || named.is_none()));
            if skipped == all.len() || self.check_shown(&key, named.as_deref()).await.is_err() {
                continue;
            }
            let mut before = all[..skipped].last();
            for versions in all[skipped..].chunks(if query.is_combined { all.len() } else { 1 }) {
                let last = &versions[versions.len() - 1];
                steps.push(HistoryStep { key, before: before.replace(last), versions, last });
            }
        }
        steps.sort_by_key(|step| (step.last.time_ms, step.last.revision));
        notes.extend(journal.notes.clone());
        let (mut items, mut bytes) = (Vec::new(), 0);
        for step in steps.iter().rev() {
            if items.len() == ITEMS_MAX || bytes > RESPONSE_BYTES_MAX {
                notes.push(format!(
                    "the changes up to {} are left out, because there are too many",
                    format_time(step.last.time_ms)
                ));
                break;
            }
            let item = self.describe(&journal, step, &query).await;
            items.extend(item.inspect(|item| bytes += item.to_string().len()));
        }
        items.reverse();
        let archive_start = journal.late_start_ms.map(format_time);
        Ok(json!({"items": items, "notes": notes, "archiveStart": archive_start}))
    }

    /// Returns the key of the one object that a request names, if the user may read it. The check
    /// precedes the search, so its result does not reveal whether the object existed.
    pub(super) async fn check_named(
        &self,
        objects: &ObjectSelection,
    ) -> Result<Option<String>, Status> {
        let named = objects.named_key(&self.layout);
        if let Some(key) = named.as_ref().and_then(|key| self.layout.parse(key)) {
            self.check_readable(&key).await?;
        }
        Ok(named)
    }

    /// Returns `None` for combined changes that cancel each other.
    async fn describe(
        &self,
        journal: &Journal,
        step: &HistoryStep<'_>,
        query: &HistoryQuery,
    ) -> Option<Value> {
        let HistoryStep { key, before, versions, last } = step;
        let old = match before {
            Some(before) => self.decode(journal, key, before).await,
            None => Ok(Value::Null),
        };
        let new = self.decode(journal, key, last).await;
        let (action, fields) = match (&old, &new) {
            _ if last.is_initial => ("existed", Vec::new()),
            (Ok(Value::Null), Ok(Value::Null)) => ("created and deleted", Vec::new()),
            (Ok(Value::Null), _) => ("created", Vec::new()),
            (_, Ok(Value::Null)) => ("deleted", Vec::new()),
            (Ok(old), Ok(new)) => {
                let fields = diff::compare(old, new, key.is("secrets"));
                if fields.is_empty() && query.is_combined {
                    return None;
                }
                (name_update(old, new), fields)
            }
            _ => ("updated", Vec::new()),
        };
        let authors =
            BTreeSet::from_iter(versions.iter().map(|it| &*it.author).filter(|it| !it.is_empty()));
        Some(json!({
            "resource": key.resource(), "namespace": key.namespace, "name": key.name,
            "time": format_time(last.time_ms), "revision": last.revision.to_string(),
            "authors": authors, "action": action, "fields": fields,
            "note": new.as_ref().err().map(|status| &status.message),
            "object": new.as_ref().ok().filter(|_| query.includes_objects),
        }))
    }
}

fn name_update(old: &Value, new: &Value) -> &'static str {
    if object::text(old, "uid") != object::text(new, "uid") {
        "replaced"
    } else if object::is_deleting(new) && !object::is_deleting(old) {
        "deletion requested"
    } else {
        "updated"
    }
}
