//! Parses and validates the options of each verb, from the query or, for deletions, from the body.
//!
//! Invariant: unknown parameters are ignored. As in kube-apiserver, the first value of a repeated
//! parameter is used, except for `dryRun`, which is a list.
//!
//! *Source*: apimachinery `pkg/apis/meta/v1/validation`, and the observed responses of
//! kube-apiserver 1.37.0.

use api_base::status::{BadValue, FieldErrors, FieldPath, Status};
use api_base::validation::metadata::MANAGER_BYTES_MAX;
use schema::Value;
use serde_json::json;

const META_GROUP: &str = "meta.k8s.io";

/// The decoded parameters of a query string.
pub type Query = [(String, String)];

/// The handling of unknown and duplicate fields in a request body.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FieldValidation {
    /// Unknown and duplicate fields are not reported.
    Ignore,
    /// The client gets a warning for each such field.
    #[default]
    Warn,
    /// The request is rejected.
    Strict,
}

/// The options that all writes accept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// Whether the request is a dry run, which stores nothing.
    pub dry_run: bool,
    /// The name of the field manager. Empty if the client gave none.
    pub field_manager: String,
    /// The handling of unknown and duplicate fields. See [`FieldValidation`].
    pub field_validation: FieldValidation,
}

/// The options of a create request.
pub type CreateOptions = WriteOptions;
/// The options of an update request.
pub type UpdateOptions = WriteOptions;

/// The options of a patch request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PatchOptions {
    /// The options that all writes accept.
    pub write: WriteOptions,
    /// Whether an apply takes over conflicting fields from other managers.
    pub force: bool,
}

/// The options of a get request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GetOptions {
    /// The oldest acceptable `resourceVersion`. Empty requests the latest state.
    pub resource_version: String,
}

/// The propagation policy, which decides how a deletion affects dependents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Propagation {
    /// The object is removed only after its dependents have been deleted.
    Foreground,
    /// The dependents are deleted after the object has been removed.
    Background,
    /// The dependents are orphaned and not deleted.
    Orphan,
}

/// The conditions that an object must meet to be deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Preconditions {
    /// The UID that the object must have.
    pub uid: Option<String>,
    /// The `resourceVersion` that the object must have.
    pub resource_version: Option<String>,
}

/// The options of a delete request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// The grace period in seconds. `None` uses the object's own grace period.
    pub grace_period_seconds: Option<i64>,
    /// The conditions that the object must meet.
    pub preconditions: Preconditions,
    /// The legacy `orphanDependents` field, which the propagation policy replaces.
    pub orphan_dependents: Option<bool>,
    /// The propagation policy for dependents.
    pub propagation: Option<Propagation>,
    /// Whether the request is a dry run, which stores nothing.
    pub dry_run: bool,
    /// Whether an object that cannot be decrypted may be deleted.
    pub ignore_read_errors: bool,
}

/// The name of [`DeleteOptions::ignore_read_errors`] in a query or a body.
pub(super) const IGNORE_READ_ERRORS: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

/// The options of a list or watch request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListOptions {
    /// The `labelSelector` parameter, unparsed.
    pub label_selector: String,
    /// The `fieldSelector` parameter, unparsed.
    pub field_selector: String,
    /// Whether the request is a watch.
    pub watch: bool,
    /// Whether the client accepts bookmark events in a watch.
    pub allow_watch_bookmarks: bool,
    /// The `resourceVersion` parameter, unparsed.
    pub resource_version: String,
    /// The `resourceVersionMatch` parameter: `Exact`, `NotOlderThan` or empty.
    pub resource_version_match: String,
    /// The timeout of a watch, in seconds.
    pub timeout_seconds: Option<i64>,
    /// The maximum number of items in a page. 0 means no limit.
    pub limit: i64,
    /// The continue token from the previous page.
    pub continue_token: String,
    /// Whether a watch starts by sending the existing objects.
    pub send_initial_events: Option<bool>,
}

fn first<'a>(query: &'a Query, name: &str) -> Option<&'a str> {
    query.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}

fn text(query: &Query, name: &str) -> String {
    first(query, name).unwrap_or_default().to_owned()
}

fn flag(query: &Query, name: &str) -> Option<bool> {
    first(query, name).map(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
}

/// Parses an integer query parameter. *Errors*: 400, with Go's message.
pub fn integer(query: &Query, name: &str) -> Result<Option<i64>, Status> {
    let Some(value) = first(query, name) else { return Ok(None) };
    value.parse::<i64>().map(Some).map_err(|error| {
        let reason = match error.kind() {
            std::num::IntErrorKind::PosOverflow | std::num::IntErrorKind::NegOverflow => {
                "value out of range"
            }
            _ => "invalid syntax",
        };
        let quoted = api_base::status::quoted(value);
        Status::bad_request(format!("strconv.ParseInt: parsing {quoted}: {reason}"))
    })
}

/// Returns the write options in a query as JSON, without `kind` and `apiVersion`.
pub fn write_options_json(query: &Query) -> Value {
    options_json(query, &["fieldManager", "fieldValidation"], &[])
}

/// Returns the delete options in a query as JSON, without `kind` and `apiVersion`.
pub fn delete_options_json(query: &Query) -> Value {
    let mut options = options_json(query, &["propagationPolicy"], &["gracePeriodSeconds"]);
    if let Some(orphan) = flag(query, "orphanDependents") {
        options["orphanDependents"] = orphan.into();
    }
    for name in ["uid", "resourceVersion"] {
        if let Some(value) = first(query, name).filter(|value| !value.is_empty()) {
            options["preconditions"][name] = value.into();
        }
    }
    options
}

fn options_json(query: &Query, texts: &[&str], integers: &[&str]) -> Value {
    let mut options = json!({});
    for name in texts {
        if let Some(text) = first(query, name).filter(|text| !text.is_empty()) {
            options[*name] = text.into();
        }
    }
    for name in integers {
        if let Ok(Some(number)) = integer(query, name) {
            options[*name] = number.into();
        }
    }
    let dry_run = query.iter().filter(|(key, _)| key == "dryRun").map(|(_, value)| value.as_str());
    let dry_run: Vec<&str> = dry_run.collect();
    if !dry_run.is_empty() {
        options["dryRun"] = dry_run.into();
    }
    options
}

fn reject_if_invalid(kind: &str, errors: FieldErrors) -> Result<(), Status> {
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid(META_GROUP, kind, "", errors)) }
}

fn check_dry_run(values: &[&str], errors: &mut FieldErrors) -> bool {
    if values.iter().any(|value| *value != "All") {
        let json_values: Vec<Value> = values.iter().map(|value| Value::from(*value)).collect();
        errors.not_supported(&FieldPath::new("dryRun"), Value::from(json_values), &["All"]);
    }
    !values.is_empty()
}

fn check_field_manager(manager: &str, errors: &mut FieldErrors) {
    let path = FieldPath::new("fieldManager");
    if manager.len() > MANAGER_BYTES_MAX {
        errors.too_long(&path, MANAGER_BYTES_MAX);
    }
    for (at, c) in manager.char_indices().filter(|(_, c)| c.is_control()) {
        let detail = format!("invalid character U+{:04X} (at position {at})", c as u32);
        errors.invalid(&path, manager, detail);
    }
}

impl WriteOptions {
    fn read(query: &Query, errors: &mut FieldErrors) -> Self {
        let field_manager = text(query, "fieldManager");
        check_field_manager(&field_manager, errors);
        let dry_run: Vec<&str> =
            query.iter().filter(|(key, _)| key == "dryRun").map(|(_, v)| v.as_str()).collect();
        let dry_run = check_dry_run(&dry_run, errors);
        let field_validation = match first(query, "fieldValidation").unwrap_or_default() {
            "Ignore" => FieldValidation::Ignore,
            "" | "Warn" => FieldValidation::Warn,
            "Strict" => FieldValidation::Strict,
            other => {
                let known = ["", "Ignore", "Strict", "Warn"];
                errors.not_supported(&FieldPath::new("fieldValidation"), other, &known);
                FieldValidation::Warn
            }
        };
        Self { dry_run, field_manager, field_validation }
    }

    /// Parses the options of a create request.
    pub fn for_create(query: &Query) -> Result<Self, Status> {
        let mut errors = FieldErrors::new();
        let options = Self::read(query, &mut errors);
        reject_if_invalid("CreateOptions", errors).map(|()| options)
    }

    /// Parses the options of an update request.
    pub fn for_update(query: &Query) -> Result<Self, Status> {
        let mut errors = FieldErrors::new();
        let options = Self::read(query, &mut errors);
        reject_if_invalid("UpdateOptions", errors).map(|()| options)
    }
}

impl PatchOptions {
    /// Parses the options of a patch request. `apply` is true for the media types of server-side
    /// apply.
    pub fn from_query(query: &Query, apply: bool) -> Result<Self, Status> {
        let mut errors = FieldErrors::new();
        let force = flag(query, "force");
        if apply && first(query, "fieldManager").is_none_or(str::is_empty) {
            errors.required(&FieldPath::new("fieldManager"), "is required for apply patch");
        }
        if !apply && force.is_some() {
            errors.forbidden(&FieldPath::new("force"), "may not be specified for non-apply patch");
        }
        let write = WriteOptions::read(query, &mut errors);
        reject_if_invalid("PatchOptions", errors)?;
        Ok(Self { write, force: force.unwrap_or(false) })
    }
}

impl GetOptions {
    /// Parses the options of a get request.
    pub fn from_query(query: &Query) -> Result<Self, Status> {
        if flag(query, "export") == Some(true) {
            let message = "the export parameter, deprecated since v1.14, is no longer supported";
            return Err(Status::bad_request(message));
        }
        Ok(Self { resource_version: text(query, "resourceVersion") })
    }
}

fn parse_propagation(policy: &str, errors: &mut FieldErrors) -> Option<Propagation> {
    match policy {
        "Foreground" => Some(Propagation::Foreground),
        "Background" => Some(Propagation::Background),
        "Orphan" => Some(Propagation::Orphan),
        other => {
            let known = ["Foreground", "Background", "Orphan", "nil"];
            errors.not_supported(&FieldPath::new("propagationPolicy"), other, &known);
            None
        }
    }
}

fn check_not_both_set(orphan: bool, policy: Option<&str>, errors: &mut FieldErrors) {
    if let (true, Some(policy)) = (orphan, policy) {
        let detail = "orphanDependents and deletionPropagation cannot be both set";
        errors.invalid(&FieldPath::new("propagationPolicy"), BadValue::from(policy), detail);
    }
}

impl DeleteOptions {
    /// Parses delete options from the query, which is used if the request has no body.
    pub fn from_query(query: &Query) -> Result<Self, Status> {
        let mut body = delete_options_json(query);
        body["gracePeriodSeconds"] = integer(query, "gracePeriodSeconds")?.into();
        body["propagationPolicy"] = first(query, "propagationPolicy").into();
        body[IGNORE_READ_ERRORS] = flag(query, IGNORE_READ_ERRORS).into();
        Self::from_body(&body)
    }

    /// Rejects the option that only the deletion of a single object accepts.
    pub(crate) fn check_for_collection(&self) -> Result<(), Status> {
        let mut errors = FieldErrors::new();
        if self.ignore_read_errors {
            let detail =
                "is not allowed with DELETECOLLECTION, try again after removing the option";
            errors.invalid(&FieldPath::new(IGNORE_READ_ERRORS), true, detail);
        }
        reject_if_invalid("DeleteOptions", errors)
    }

    /// Parses delete options from a decoded and normalized `DeleteOptions` body.
    pub fn from_body(body: &Value) -> Result<Self, Status> {
        let mut errors = FieldErrors::new();
        let orphan_dependents = body["orphanDependents"].as_bool();
        let policy = body["propagationPolicy"].as_str();
        check_not_both_set(orphan_dependents.is_some(), policy, &mut errors);
        let propagation = policy.and_then(|policy| parse_propagation(policy, &mut errors));
        let dry_run: Vec<&str> =
            body["dryRun"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let dry_run = check_dry_run(&dry_run, &mut errors);
        for other in
            ["propagationPolicy", "orphanDependents", "gracePeriodSeconds", "preconditions"]
        {
            if body[IGNORE_READ_ERRORS] == true && !body[other].is_null() {
                let detail = format!("cannot be set together with .{other}");
                errors.invalid(&FieldPath::new(IGNORE_READ_ERRORS), true, detail);
            }
        }
        reject_if_invalid("DeleteOptions", errors)?;
        let precondition = |name: &str| body["preconditions"][name].as_str().map(str::to_owned);
        Ok(Self {
            grace_period_seconds: body["gracePeriodSeconds"].as_i64(),
            ignore_read_errors: body[IGNORE_READ_ERRORS] == true,
            preconditions: Preconditions {
                uid: precondition("uid"),
                resource_version: precondition("resourceVersion"),
            },
            orphan_dependents,
            propagation,
            dry_run,
        })
    }
}

impl ListOptions {
    /// Parses the options of a list, watch or delete-collection request. The handler parses the
    /// selectors later.
    pub fn from_query(query: &Query) -> Result<Self, Status> {
        let mut options = Self {
            label_selector: text(query, "labelSelector"),
            field_selector: text(query, "fieldSelector"),
            watch: flag(query, "watch").unwrap_or(false),
            allow_watch_bookmarks: flag(query, "allowWatchBookmarks").unwrap_or(false),
            resource_version: text(query, "resourceVersion"),
            resource_version_match: text(query, "resourceVersionMatch"),
            timeout_seconds: integer(query, "timeoutSeconds")?,
            limit: integer(query, "limit")?.unwrap_or(0),
            continue_token: text(query, "continue"),
            send_initial_events: flag(query, "sendInitialEvents"),
        };
        let mut errors = FieldErrors::new();
        if options.watch {
            options.default_watch();
            options.check_watch(&mut errors);
        } else {
            options.check_list(&mut errors);
        }
        reject_if_invalid("ListOptions", errors).map(|()| options)
    }

    fn check_list(&self, errors: &mut FieldErrors) {
        let path = FieldPath::new("resourceVersionMatch");
        if self.send_initial_events.is_some() {
            let detail = "sendInitialEvents is forbidden for list";
            errors.forbidden(&FieldPath::new("sendInitialEvents"), detail);
        }
        let version_match = self.resource_version_match.as_str();
        if version_match.is_empty() {
            return;
        }
        if self.resource_version.is_empty() {
            let detail = "resourceVersionMatch is forbidden unless resourceVersion is provided";
            errors.forbidden(&path, detail);
        }
        if !self.continue_token.is_empty() {
            errors.forbidden(&path, "resourceVersionMatch is forbidden when continue is provided");
        }
        if version_match != "Exact" && version_match != "NotOlderThan" {
            errors.not_supported(&path, version_match, &["Exact", "NotOlderThan", ""]);
        }
        if version_match == "Exact" && self.resource_version == "0" {
            let detail = "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"";
            errors.forbidden(&path, detail);
        }
    }

    /// Applies the defaults of a watch. Compat: a watch without a start revision sends initial
    /// events, and is then validated as if the client had requested them.
    fn default_watch(&mut self) {
        let has_no_start = matches!(self.resource_version.as_str(), "" | "0");
        let is_unset = self.send_initial_events.is_none() && self.resource_version_match.is_empty();
        if is_unset && has_no_start {
            self.send_initial_events = Some(true);
            "NotOlderThan".clone_into(&mut self.resource_version_match);
        }
    }

    fn check_watch(&self, errors: &mut FieldErrors) {
        let path = FieldPath::new("resourceVersionMatch");
        let version_match = self.resource_version_match.as_str();
        if self.send_initial_events.is_some() {
            if version_match != "NotOlderThan" {
                let detail = "sendInitialEvents requires setting resourceVersionMatch to \
                              NotOlderThan";
                errors.forbidden(&path, detail);
            }
        } else if !version_match.is_empty() {
            let detail = "resourceVersionMatch is forbidden for watch unless sendInitialEvents is \
                          provided";
            errors.forbidden(&path, detail);
        }
        if version_match.is_empty() {
            return;
        }
        if version_match != "NotOlderThan" {
            errors.not_supported(&path, version_match, &["NotOlderThan"]);
        }
        if !self.continue_token.is_empty() {
            errors.forbidden(&path, "resourceVersionMatch is forbidden when continue is provided");
        }
    }
}
