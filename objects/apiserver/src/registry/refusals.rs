//! Errors of the storage, of the cache and of patches, as the API says them.

use schema::Value;
use schema::patch::{PatchError, PatchErrorClass};

use super::object;
use super::served_resource::{BodyType, ServedResource};
use crate::cache::CacheError;
use crate::status::{Details, FieldErrors, FieldPath, Reason, Status};
use crate::storage::StorageError;

/// An error of the storage during a verb (`get`, `update` …) on a resource.
pub(crate) fn of_storage(row: &ServedResource, verb: &str, error: &StorageError) -> Status {
    match error {
        StorageError::Unavailable { .. } => {
            let mut status = Status::server_timeout(row.group(), row.plural(), verb);
            status.details.get_or_insert_default().retry_after_seconds = 2;
            status
        }
        StorageError::Overloaded { reason } => Status::too_many_requests(reason.clone(), 1),
        StorageError::TooLarge { reason } => Status::unknown(reason.clone()),
        StorageError::Unreadable(values) => of_unreadable(row, verb, values),
        StorageError::NoKey { .. } => Status::internal(error),
        StorageError::Conversion(_) if verb == "get" => Status::internal(error),
        StorageError::NoSpace => Status::unknown("etcdserver: mvcc: database space exceeded"),
        other => Status::unknown(other.to_string()),
    }
}

/// Whether the store refused a write for its size, in etcd's words or in those of gRPC.
pub(crate) fn is_too_large(refusal: &Status) -> bool {
    let words = ["etcdserver: request is too large", "message larger than max"];
    refusal.code == 500 && words.iter().any(|words| refusal.message.contains(words))
}

/// 403 of an admission plugin, with the name that the object has or will begin with.
pub(crate) fn of_admission(row: &ServedResource, object: &Value, why: &str) -> Status {
    let names = ["name", "generateName"].map(|field| object::text(object, field));
    let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or("Unknown");
    Status::forbidden(row.group(), row.plural(), name, why)
}

/// An error of the cache during a verb on a resource.
pub(crate) fn of_cache(row: &ServedResource, verb: &str, error: CacheError) -> Status {
    let text = error.to_string();
    match error {
        CacheError::BadRequest(message) => Status::bad_request(message),
        CacheError::InvalidResourceVersion { .. } if verb != "list" => Status::unknown(text),
        CacheError::InvalidResourceVersion { .. } => {
            Status::bad_request(format!("invalid resource version: {text}"))
        }
        CacheError::Expired { message, continue_token } => {
            let status = Status::expired(message);
            match continue_token {
                Some(token) => status.with_continue(token),
                None => status,
            }
        }
        CacheError::TooLargeResourceVersion { asked, current, retry_after_seconds } => {
            Status::too_large_resource_version(asked.0, current.0, retry_after_seconds)
        }
        CacheError::Deadline => Status::plain(500, Reason::InternalError, text),
        CacheError::NotReady => Status::too_many_requests(text, 1),
        CacheError::Corrupt { message } => Status::internal(message),
        CacheError::Storage(error) => of_storage(row, verb, &error),
    }
}

/// An event that ends a watch, as the error it is.
#[must_use]
pub fn of_watch(row: &ServedResource, error: CacheError) -> Status {
    of_cache(row, "watch", error)
}

/// A patch that was not done.
pub(crate) fn of_patch(error: PatchError) -> Status {
    match error.class {
        PatchErrorClass::BadRequest => Status::bad_request(error.message),
        PatchErrorClass::Unprocessable => Status {
            details: Some(Box::<Details>::default()),
            ..Status::plain(422, Reason::Invalid, error.message)
        },
        PatchErrorClass::Invalid { value } => invalid_patch(&value, &error.message),
        PatchErrorClass::TooLarge => {
            Status::plain(413, Reason::RequestEntityTooLarge, error.message)
        }
        PatchErrorClass::Internal => Status::unknown(error.message),
    }
}

/// The error for an invalid patch result; it quotes the result.
pub(crate) fn invalid_patch(value: &str, detail: &str) -> Status {
    let mut errors = FieldErrors::new();
    errors.invalid(&FieldPath::new("patch"), value, detail);
    Status::invalid("", "", "", errors)
}

/// The error for an unsupported patch media type.
pub(crate) fn unsupported_patch() -> Status {
    Status {
        details: Some(Box::<Details>::default()),
        ..Status::plain(415, Reason::UnsupportedMediaType, "415: Unsupported Media Type")
    }
}

/// 422 for a custom object of another kind than its resource.
pub(crate) fn other_custom_kind(wanted: &BodyType, kind: &str, name: &str) -> Status {
    let mut errors = FieldErrors::new();
    errors.invalid(&FieldPath::new("kind"), kind, format!("must be {}", wanted.kind));
    Status::invalid(wanted.group, kind, name, errors)
}

/// The start of the message of [`unknown_outcome`].
const UNKNOWN_OUTCOME: &str = "the outcome of the ";

/// Returns the error for a write that the store may still apply. It has no retry delay, because
/// clients would then repeat the request, and a create with `generateName` would be applied twice.
pub(crate) fn unknown_outcome(verb: &str, cause: impl std::fmt::Display) -> Status {
    Status::unknown(format!("{UNKNOWN_OUTCOME}{verb} is not known: {cause}"))
}

/// Whether a write is stored, by how it ended. After a timeout that is not known (`None`), and what
/// the object would have must stay taken.
pub(crate) fn is_stored<T>(ended: &Result<T, Status>) -> Option<bool> {
    match ended {
        Ok(_) => Some(true),
        Err(refusal) if refusal.reason == Reason::Timeout => None,
        Err(refusal) if refusal.message.starts_with(UNKNOWN_OUTCOME) => None,
        Err(_) => Some(false),
    }
}

/// Objects that no key opens. A list names each of them as a cause.
fn of_unreadable(row: &ServedResource, verb: &str, values: &[(String, String)]) -> Status {
    let sentence = |(key, why): &(String, String)| {
        format!(
            "StorageError: corrupt object, Code: 7, Key: {key}, ResourceVersion: 0, \
             AdditionalErrorMsg: data from the storage is not transformable revision=0: {why}"
        )
    };
    let first = values.first().map(sentence).unwrap_or_default();
    if verb != "list" {
        return Status::internal(first);
    }
    let resource = crate::status::qualified(row.group(), row.plural());
    let mut message = format!("failed to read one or more {resource} from the storage: {first}");
    if values.len() > 1 {
        message += &format!(" (and {} more)", values.len() - 1);
    }
    let [name, group, kind] = [verb, row.group(), row.plural()].map(str::to_owned);
    let mut status = Status {
        own_reason: "StorageReadError".to_owned(),
        details: Some(Box::new(Details { name, group, kind, ..Details::default() })),
        ..Status::unknown(message)
    };
    for value in values {
        status = status.with_cause("UnexpectedServerResponse", sentence(value), &value.0);
    }
    if values.len() == StorageError::UNREADABLE_MAX {
        status =
            status.with_cause("FieldValueTooMany", "too many errors, the list is truncated", "");
    }
    status
}
