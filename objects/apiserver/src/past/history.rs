//! Lists the changes of objects with their times and authors.

use std::collections::BTreeSet;

use api_base::status::Status;
use archive::{Journal, KeyVersion, Target, format_time};
use registry::object;
use schema::Value;
use serde_json::json;

use super::PastReader;
use super::access::ObjectVerb;
use super::diff::ObjectDiff;
use super::keys::{ObjectKey, ObjectSelection};

const ITEMS_MAX: usize = 10_000;
const RESPONSE_BYTES_MAX: usize = 16 << 20;
const TOO_MANY_FIELDS: &str = "further changed fields are left out, because there are too many";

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
    /// Returns the changes as JSON, from old to new. The newest are kept if not all of them fit.
    pub(crate) async fn history(&self, query: HistoryQuery) -> Result<String, Status> {
        let named = self.check_named(&query.objects).await?;
        let (sample, mut notes) = (query.objects.sample_key(&self.layout), Vec::new());
        if let Some(key) = sample.as_ref().and_then(|key| self.layout.parse(key))
            && !self.may_show(&key, None).await?
        {
            notes
                .push(format!("the {} that you may not list and get are left out", key.resource()));
        }
        let objects = query.objects.clone();
        let journal =
            self.scan(query.since_ms, query.until, move |key| objects.matches(key)).await?;
        let mut steps = Vec::new();
        for (key, all) in self.list(&journal) {
            // The version from before the period is shown only for a named object.
            let skipped = usize::from(all[0].is_initial && (query.is_combined || named.is_none()));
            if skipped == all.len() || !self.may_show(&key, named.as_deref()).await? {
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
        // The items are kept as text, because a tree can take eighty times as much memory.
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut audited = BTreeSet::new();
        for step in steps.iter().rev() {
            let Some(item) = self.describe(&journal, step, &query).await else { continue };
            let text = item.to_string();
            bytes += text.len();
            if items.len() == ITEMS_MAX || (bytes > RESPONSE_BYTES_MAX && !items.is_empty()) {
                notes.push(format!(
                    "the changes up to {} are left out, because there are too many",
                    format_time(step.last.time_ms)
                ));
                break;
            }
            if audited.insert(step.key.key) || !item["object"].is_null() {
                self.audit_read(&step.key, step.last.revision, &item["object"]).await?;
            }
            items.push(text);
        }
        items.reverse();
        let start = json!(journal.late_start_ms.map(format_time));
        let items = items.join(",");
        Ok(format!(r#"{{"archiveStart":{start},"items":[{items}],"notes":{}}}"#, json!(notes)))
    }

    /// Returns the key of the one object that a request names, if the user may read it. The check
    /// precedes the search, so its result does not reveal whether the object existed.
    pub(super) async fn check_named(
        &self,
        objects: &ObjectSelection,
    ) -> Result<Option<String>, Status> {
        let named = objects.named_key(&self.layout);
        if let Some(key) = named.as_ref().and_then(|key| self.layout.parse(key)) {
            self.request(ObjectVerb::Get(None), &key).check().await?;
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
        let mut note = new.as_ref().err().map(|status| status.message.as_str());
        let (action, fields) = match (&old, &new) {
            _ if last.is_initial => ("existed", Vec::new()),
            (Ok(Value::Null), Ok(Value::Null)) => ("created and deleted", Vec::new()),
            (Ok(Value::Null), _) => ("created", Vec::new()),
            (_, Ok(Value::Null)) => ("deleted", Vec::new()),
            (Ok(old), Ok(new)) => {
                let diff = ObjectDiff::compare(old, new, key.is("secrets"));
                if diff.changes.is_empty() && query.is_combined {
                    return None;
                }
                note = diff.is_truncated.then_some(TOO_MANY_FIELDS);
                (name_update(old, new), diff.changes)
            }
            _ => ("updated", Vec::new()),
        };
        let authors =
            BTreeSet::from_iter(versions.iter().map(|it| &*it.author).filter(|it| !it.is_empty()));
        Some(json!({
            "resource": key.resource(), "namespace": key.namespace, "name": key.name,
            "time": format_time(last.time_ms), "revision": last.revision.to_string(),
            "authors": authors, "action": action, "fields": fields,
            "note": note,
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
