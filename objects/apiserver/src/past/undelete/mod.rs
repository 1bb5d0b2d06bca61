//! Creates a deleted object again, with everything that its deletion took along.
//!
//! Invariants: each object is created as the user, through authorization, admission and validation,
//! so no live object is overwritten. Owners precede their dependents, and keep their UIDs, so the
//! garbage collector leaves the dependents alone. Repeating a request is safe. `kinds` has the
//! exceptions: objects that precede their owners, and the new `default` ServiceAccount of a
//! restored namespace, which gets the former settings. No workload is created while one of the
//! policies is missing. A write with an unknown outcome ends the undeletion.

mod collector;
mod create;
mod kinds;
mod plan;

use api_base::status::{Reason, Status};
use archive::format_time;
use schema::Value;
use serde_json::json;

use super::PastReader;
use super::keys::{ObjectKey, ObjectSelection};
use create::{Obstacle, Undeletion};

/// The length at which the note on one object is cut. A rejection can quote the whole object.
const NOTE_BYTES_MAX: usize = 2048;

pub(crate) struct UndeleteRequest {
    pub(crate) object: ObjectSelection,
    /// The time from which the deletion is searched.
    pub(crate) since_ms: i64,
    /// The time of the restored versions, if it is not the moment before the last deletion.
    pub(crate) at_ms: Option<i64>,
    /// The revision of the deletion that a preview has shown.
    pub(crate) expected_revision: Option<String>,
    pub(crate) dry_run: bool,
}

impl PastReader<'_> {
    /// Restores the objects, or only previews that. Returns the result for each object.
    pub(crate) async fn undelete(&self, request: UndeleteRequest) -> Result<Value, Status> {
        let deletion = self.find_deletion(&request).await?;
        let revision = deletion.start.revision.to_string();
        if request.expected_revision.as_ref().is_some_and(|it| *it != revision) {
            return Err(Status::plain(
                409,
                Reason::Conflict,
                "the object was deleted again after the preview",
            ));
        }
        let journal = self.scan_when_finished(&deletion).await?;
        let named = request.object.named_key(&self.layout);
        let candidates = self.list_deleted(&journal, &deletion).await?;
        let mut undeletion =
            Undeletion::new(self, &journal, &deletion.key, &candidates, request.dry_run).await;
        let (mut results, mut notes, mut is_partial) = (Vec::new(), journal.notes.clone(), false);
        notes.extend(self.check_collector(&candidates, request.dry_run).await?);
        for candidate in &candidates {
            let key = candidate.key;
            if !self.may_show(&key, named.as_deref()).await? {
                is_partial = true;
                undeletion.leave_out(candidate, &Value::Null).await;
                continue;
            }
            self.audit_read(&key, candidate.version.revision, &Value::Null).await?;
            let (action, note) = match undeletion.restore(candidate, &deletion).await {
                Ok(note) => (if request.dry_run { "restore" } else { "restored" }, note),
                Err(Obstacle::Exists) => ("exists", kinds::describe_kept(&key).to_owned()),
                Err(Obstacle::Skipped(reason)) => ("skip", reason),
                Err(Obstacle::Failed(status)) => ("failed", status.message),
                Err(Obstacle::Unknown(status)) => return Err(status),
            };
            let ObjectKey { namespace, name, .. } = key;
            results.push(json!({
                "resource": key.resource(), "namespace": namespace, "name": name,
                "action": action, "note": shorten_note(&note),
            }));
        }
        notes.extend(undeletion.attach_to_owners().await?);
        notes.extend(
            is_partial.then(|| "the objects that you may not read are left out".to_owned()),
        );
        notes.extend(deletion.previous_ms.filter(|_| request.dry_run).map(format_time).map(
            |time| {
                format!(
                    "it was also deleted at {time}; --at with an earlier time undoes that deletion"
                )
            },
        ));
        let (time, author) = (format_time(deletion.start.time_ms), &*deletion.start.author);
        Ok(json!({
            "time": time, "author": author, "revision": revision, "items": results, "notes": notes,
        }))
    }
}

fn shorten_note(note: &str) -> String {
    let (start, rest) = note.split_at(note.floor_char_boundary(NOTE_BYTES_MAX));
    if rest.is_empty() { start.to_owned() } else { format!("{start}...") }
}
