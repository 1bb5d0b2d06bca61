//! Converts storage, cache and patch errors to API `Status` errors.

use api_base::status::{Details, FieldErrors, FieldPath, Reason, Status};
use api_storage::cache::CacheError;
use api_storage::storage::{StorageError, WriteCertainty};
use schema::patch::{PatchError, PatchErrorClass};
use schema::size::STORED_DEPTH_MAX;

use super::served_resource::{BodyType, ServedResource};

/// Returns the error for a write whose result would be too deep to be read again.
pub(crate) fn too_deep() -> Status {
    Status::bad_request(format!("the object would exceed the max depth of {STORED_DEPTH_MAX}"))
}

/// Converts a storage error that occurred during a verb, such as `get` or `update`, on a resource.
pub fn from_storage_error(resource: &ServedResource, verb: &str, error: &StorageError) -> Status {
    match error {
        StorageError::Unavailable { outcome: WriteCertainty::Unknown, reason } => {
            let message = format!("the outcome of the {verb} is not known: {reason}");
            Status::plain(500, Reason::OutcomeUnknown, message)
        }
        StorageError::Unavailable { .. } => {
            let mut status = Status::server_timeout(resource.group(), resource.plural(), verb);
            status.details.get_or_insert_default().retry_after_seconds = 2;
            status
        }
        StorageError::Overloaded { reason } => Status::too_many_requests(reason.clone(), 1),
        StorageError::TooLarge { reason } => Status::plain(500, Reason::TooLargeToStore, reason),
        StorageError::Unreadable(values) => unreadable_error(resource, verb, values),
        StorageError::NoKey { .. } => Status::internal(error),
        StorageError::Conversion(_) if verb == "get" => Status::internal(error),
        // etcd may have applied the write.
        StorageError::NoSpace => {
            Status::plain(500, Reason::OutcomeUnknown, "etcdserver: mvcc: database space exceeded")
        }
        other => Status::unknown(other.to_string()),
    }
}

/// Converts a cache error that occurred during a verb on a resource.
pub fn from_cache_error(resource: &ServedResource, verb: &str, error: CacheError) -> Status {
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
        CacheError::TooLargeResourceVersion { requested, current, retry_after_seconds } => {
            Status::too_large_resource_version(requested.0, current.0, retry_after_seconds)
        }
        CacheError::Deadline => Status::plain(500, Reason::InternalError, text),
        CacheError::NotReady | CacheError::Incomplete => Status::too_many_requests(text, 1),
        CacheError::Corrupt { message } => Status::internal(message),
        CacheError::Storage(error) => from_storage_error(resource, verb, &error),
    }
}

/// Converts the cache error that ended a watch.
#[must_use]
pub fn from_watch_error(resource: &ServedResource, error: CacheError) -> Status {
    from_cache_error(resource, "watch", error)
}

/// Converts the error from a patch that could not be parsed or applied.
pub(crate) fn from_patch_error(error: PatchError) -> Status {
    match error.class {
        PatchErrorClass::BadRequest => Status::bad_request(error.message),
        PatchErrorClass::Unprocessable | PatchErrorClass::TestFailed => Status {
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

/// Builds the error for an invalid patch result. The error quotes `value`.
pub(crate) fn invalid_patch(value: &str, detail: &str) -> Status {
    let mut errors = FieldErrors::new();
    errors.invalid(&FieldPath::new("patch"), value, detail);
    Status::invalid("", "", "", errors)
}

/// Builds the conflict error for a stored object that does not fit the request. Compat: the message
/// is kube-apiserver's, which exposes details of its storage layer.
pub(crate) fn storage_conflict(target: &crate::Target, detail: &str) -> Status {
    let resource = &target.resource;
    let key = resource.key(&target.namespace, &target.name);
    let reason = format!(
        "StorageError: invalid object, Code: 4, Key: /registry{key}, ResourceVersion: 0, \
         AdditionalErrorMsg: {detail}"
    );
    Status::conflict(resource.group(), resource.plural(), &target.name, &reason)
}

/// Builds the error for an unsupported patch media type.
pub(crate) fn unsupported_patch() -> Status {
    Status {
        details: Some(Box::<Details>::default()),
        ..Status::plain(415, Reason::UnsupportedMediaType, "415: Unsupported Media Type")
    }
}

/// Builds the 422 error for a custom object whose kind does not match its resource.
pub fn custom_kind_mismatch(wanted: &BodyType, kind: &str, name: &str) -> Status {
    let mut errors = FieldErrors::new();
    errors.invalid(&FieldPath::new("kind"), kind, format!("must be {}", wanted.kind));
    Status::invalid(wanted.group, kind, name, errors)
}

/// Builds the error for objects that cannot be decrypted. For a list, the error has one cause per
/// object.
fn unreadable_error(served: &ServedResource, verb: &str, values: &[(String, String)]) -> Status {
    let describe = |(key, reason): &(String, String)| {
        format!(
            "StorageError: corrupt object, Code: 7, Key: {key}, ResourceVersion: 0, \
             AdditionalErrorMsg: data from the storage is not transformable revision=0: {reason}"
        )
    };
    let first = values.first().map(describe).unwrap_or_default();
    if verb != "list" {
        return Status::internal(first);
    }
    let resource = api_base::status::qualified(served.group(), served.plural());
    let mut message = format!("failed to read one or more {resource} from the storage: {first}");
    if values.len() > 1 {
        message += &format!(" (and {} more)", values.len() - 1);
    }
    let [name, group, kind] = [verb, served.group(), served.plural()].map(str::to_owned);
    let mut status = Status {
        own_reason: "StorageReadError".to_owned(),
        details: Some(Box::new(Details { name, group, kind, ..Details::default() })),
        ..Status::unknown(message)
    };
    for value in values {
        status = status.with_cause("UnexpectedServerResponse", describe(value), &value.0);
    }
    if values.len() == StorageError::UNREADABLE_MAX {
        status =
            status.with_cause("FieldValueTooMany", "too many errors, the list is truncated", "");
    }
    status
}
