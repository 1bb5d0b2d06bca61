//! TokenRequest: issues a service account token, which is signed immediately and never stored.
//!
//! Invariants: a token identifies its account by UID, so it is not valid for a new account with the
//! same name. A token that is bound to an object becomes invalid when that object is deleted.
//! Compat: the claims match kube-apiserver's.

use api_base::access::issuer::Issuer;
use api_base::status::{FieldErrors, FieldPath, Status, quoted};
use api_base::validation::at::At;
use api_storage::storage::Revision;
use jiff::Timestamp;
use registry::object::{self, set};
use registry::request::{Body, Creation, Target, VerbResponse};
use registry::{Registry, names, prepare, strict};
use schema::Value;
use serde_json::{Map, json};

const GROUP: &str = "authentication.k8s.io";
const KIND: &str = "TokenRequest";
/// The audit annotation that links this request to the requests that use the token.
const ISSUED_ID: &str = "authentication.kubernetes.io/issued-credential-id";
/// The default lifetime of a token, in seconds.
const SECONDS: i64 = 3600;
const SECONDS_MIN: i64 = 600;
const SECONDS_MAX: i64 = 1 << 32;
/// The token lifetime that pod volumes request, in seconds. Compat: such tokens are extended to a
/// year, for programs that do not reload them; use after the requested lifetime is noted in the
/// audit log.
const POD_SECONDS: i64 = 3607;
const POD_SECONDS_EXTENDED: i64 = 365 * 24 * 3600;

/// Issues a token for the service account in the request's path.
pub(super) async fn create(
    registry: &Registry,
    creation: Creation<'_>,
) -> Result<VerbResponse, Status> {
    let Creation { context, target, input, options } = creation;
    let Some(issuer) = registry.issuer() else {
        return Err(registry.not_implemented(target, "token"));
    };
    let body = registry.body_type(target)?;
    let mut warnings = strict::report_findings(input.findings, options.field_validation, &body)?;
    let mut request = input.value;
    prepare::check_namespace(&target.resource, &target.namespace, &mut request)?;
    let uid = account_uid(registry, target, &request).await?;
    let now = registry.seams().clock.now();
    for (field, value) in [("name", target.name.as_str()), ("uid", uid.as_str())] {
        set(&mut request, field, Value::from(value));
    }
    set(&mut request, "creationTimestamp", Value::from(names::time_text(now)));
    let mut wanted = TokenSpec::read(&request, issuer)?;
    let bound = bound_object(registry, target, &request["spec"]["boundObjectRef"]).await?;
    if let Some(most) = issuer.options().seconds_max.filter(|most| wanted.seconds > *most) {
        let requested = wanted.seconds;
        let text =
            format!("requested expiration of {requested} seconds shortened to {most} seconds");
        warnings.push(text);
        wanted.seconds = most;
    }
    let id = registry.seams().uid();
    let claims = claims(issuer, target, &uid, &bound, &wanted, now, id.clone());
    let token = issuer.sign(&claims).map_err(Status::internal)?;
    if let Some(annotations) = &context.annotations {
        annotations.add(ISSUED_ID.to_owned(), format!("JTI={id}"));
    }
    request["spec"]["audiences"] = wanted.audiences.into();
    request["spec"]["expirationSeconds"] = wanted.seconds.into();
    let end = Timestamp::from_second(now.as_second() + wanted.seconds).map_err(Status::internal)?;
    request["status"] = json!({"token": token, "expirationTimestamp": names::time_text(end)});
    let request = schema::typed::normalize(&target.resource.schema, body.type_id, request)
        .map_err(Status::internal)?;
    let api_version = format!("{GROUP}/{}", body.version);
    let bytes = object::to_response_json(&request, KIND, &api_version, Revision::NONE);
    Ok(VerbResponse { code: 201, body: Body::Object(bytes), warnings })
}

/// Returns the UID of the service account. *Errors*: the account does not exist, or the request
/// names a different account.
async fn account_uid(
    registry: &Registry,
    target: &Target,
    request: &Value,
) -> Result<String, Status> {
    let (resource, name) = (&*target.resource, &*target.name);
    let given = object::text(request, "name");
    if !given.is_empty() && given != name {
        let mut errors = FieldErrors::new();
        let path = FieldPath::new("metadata").child("name");
        errors.invalid(&path, given, "must match the service account name if specified");
        return Err(Status::invalid(GROUP, KIND, name, errors));
    }
    let account = registry.get_latest(resource, &target.namespace, name).await?;
    let account =
        account.ok_or_else(|| Status::not_found(resource.group(), resource.plural(), name))?;
    let uid = object::text(&account.value, "uid");
    match object::text(request, "uid") {
        given if given.is_empty() || given == uid => Ok(uid.to_owned()),
        given => {
            let reason = format!(
                "the UID in the token request ({given}) does not match the UID of the service \
                 account ({uid})"
            );
            Err(Status::conflict(GROUP, KIND, name, &reason))
        }
    }
}

/// The requested audiences and lifetime of a token.
struct TokenSpec {
    audiences: Vec<String>,
    seconds: i64,
}

impl TokenSpec {
    /// Reads the spec of a TokenRequest and applies defaults. *Errors*: 422 if the lifetime is too
    /// short or too long.
    fn read(request: &Value, issuer: &Issuer) -> Result<Self, Status> {
        let spec = &request["spec"];
        let audiences = spec["audiences"].as_array().into_iter().flatten();
        let mut audiences: Vec<String> =
            audiences.filter_map(Value::as_str).map(str::to_owned).collect();
        if audiences.is_empty() {
            audiences = issuer.audiences().to_vec();
        }
        let seconds = spec["expirationSeconds"].as_i64().unwrap_or(SECONDS);
        let mut errors = FieldErrors::new();
        let path = FieldPath::new("spec").child("expirationSeconds");
        if seconds < SECONDS_MIN {
            errors.invalid(&path, seconds, "may not specify a duration less than 10 minutes");
        }
        if seconds > SECONDS_MAX {
            errors.invalid(&path, seconds, "may not specify a duration larger than 2^32 seconds");
        }
        let attestations = &spec["attestations"];
        if is_webhook(&spec["boundObjectRef"]) {
            if audiences.len() != 1 {
                let message = "must be length 1 when bound to a webhook config";
                errors.invalid(
                    &FieldPath::new("spec").child("audiences"),
                    json!(audiences),
                    message,
                );
            }
            validate_attestations(&At::root(request).at("spec.attestations"), &mut errors);
        } else if attestations.as_object().is_some_and(|map| !map.is_empty()) {
            errors = FieldErrors::new();
            let message =
                "attestations may only be specified with a webhook bound object reference";
            errors.invalid(&FieldPath::new("spec").child("attestations"), attestations, message);
        }
        if errors.is_empty() {
            Ok(TokenSpec { audiences, seconds })
        } else {
            Err(Status::invalid(GROUP, KIND, "", errors))
        }
    }
}

fn is_webhook(reference: &Value) -> bool {
    let kinds = ["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"];
    reference["apiVersion"] == "admissionregistration.k8s.io/v1"
        && kinds.iter().any(|kind| reference["kind"] == *kind)
}

/// Validates the request for a webhook's token. Compat: a valid request is rejected later, because
/// the feature is off.
fn validate_attestations(attestations: &At, errors: &mut FieldErrors) {
    const KEY: &str = "admissionReviewAPIGroups";
    let [(key, groups)] = attestations.entries().take(2).collect::<Vec<_>>()[..] else {
        let message = format!("webhook bound requests require exactly one {KEY} attestation");
        return attestations.invalid(errors, message);
    };
    let group = groups.index(0);
    match group.text() {
        _ if key != KEY => groups.not_supported_as(errors, key.into(), &[KEY]),
        _ if groups.len() != 1 => groups.invalid(errors, "must specify a single value"),
        "" => group.invalid(errors, "may not be an empty string"),
        "*" => {}
        name => {
            for reason in values::formats::dns_subdomain(name) {
                group.invalid(errors, format!("must specify a valid API Group: {reason}"));
            }
        }
    }
}

/// The objects that a token refers to besides its service account, keyed by claim name.
#[derive(Default)]
struct Bound {
    references: Map<String, Value>,
    is_pod: bool,
}

impl Bound {
    fn add(&mut self, claim: &str, name: &str, uid: &str) {
        let mut reference = json!({"name": name});
        if !uid.is_empty() {
            reference["uid"] = uid.into();
        }
        self.references.insert(claim.to_owned(), reference);
    }
}

/// Looks up the object to which the token is to be bound. *Errors*: tokens cannot be bound to that
/// object, or it does not exist.
async fn bound_object(
    registry: &Registry,
    target: &Target,
    reference: &Value,
) -> Result<Bound, Status> {
    let mut bound = Bound::default();
    if reference.is_null() {
        return Ok(bound);
    }
    let text = |name: &str| reference[name].as_str().unwrap_or_default();
    let (kind, name, api_version) = (text("kind"), text("name"), text("apiVersion"));
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let (plural, claim) = match (group, kind) {
        ("", "Pod") => ("pods", "pod"),
        ("", "Secret") => ("secrets", "secret"),
        ("", "Node") => ("nodes", "node"),
        _ => {
            let mut text =
                format!("cannot bind token to object of type {group}/{version}, Kind={kind}");
            if is_webhook(reference) {
                text.push_str(" (feature gate APIServerWebhookAuthenticationToken is disabled)");
            }
            return Err(Status::bad_request(text));
        }
    };
    if name.is_empty() {
        return Err(Status::bad_request("Name parameter required."));
    }
    let resource = registry.resource("", "v1", plural).ok_or_else(Status::no_such_path)?;
    let found = registry.get_latest(&resource, &target.namespace, name).await?;
    let found = found.ok_or_else(|| Status::not_found("", plural, name))?.value;
    if kind == "Pod" {
        let account = found["spec"]["serviceAccountName"].as_str().unwrap_or_default();
        if account != target.name {
            return Err(Status::bad_request(format!(
                "cannot bind token for serviceaccount {} to pod running with different \
                 serviceaccount name.",
                quoted(&target.name)
            )));
        }
    }
    let uid = object::text(&found, "uid");
    if !text("uid").is_empty() && text("uid") != uid {
        let reason = format!(
            "the UID in the bound object reference ({}) does not match the UID in record. The \
             object might have been deleted and then recreated",
            text("uid")
        );
        return Err(Status::conflict(group, kind, name, &reason));
    }
    bound.add(claim, name, uid);
    bound.is_pod = kind == "Pod";
    let node = found["spec"]["nodeName"].as_str().unwrap_or_default();
    if bound.is_pod && !node.is_empty() {
        bound.add("node", node, &node_uid(registry, node).await?);
    }
    Ok(bound)
}

/// Returns the UID of a pod's node, or an empty string if the node no longer exists.
async fn node_uid(registry: &Registry, name: &str) -> Result<String, Status> {
    let Some(resource) = registry.resource("", "v1", "nodes") else { return Ok(String::new()) };
    if let Some(node) = registry.cache(&resource).peek(None, name) {
        return Ok(node.uid().to_owned());
    }
    let node = registry.get_latest(&resource, "", name).await?;
    Ok(node.map(|node| object::text(&node.value, "uid").to_owned()).unwrap_or_default())
}

fn claims(
    issuer: &Issuer,
    target: &Target,
    uid: &str,
    bound: &Bound,
    wanted: &TokenSpec,
    now: Timestamp,
    id: String,
) -> Value {
    let (namespace, name, now) = (&target.namespace, &target.name, now.as_second());
    let mut references = bound.references.clone();
    references.insert("namespace".to_owned(), json!(namespace));
    references.insert("serviceaccount".to_owned(), json!({"name": name, "uid": uid}));
    let is_for_us = wanted.audiences.iter().all(|one| issuer.audiences().contains(one));
    let mut seconds = wanted.seconds;
    if issuer.options().extend && bound.is_pod && seconds == POD_SECONDS && is_for_us {
        references.insert("warnafter".to_owned(), json!(now + seconds));
        seconds = POD_SECONDS_EXTENDED;
    }
    json!({
        "aud": wanted.audiences,
        "exp": now + seconds,
        "iat": now,
        "iss": issuer.name(),
        "jti": id,
        "kubernetes.io": references,
        "nbf": now,
        "sub": format!("system:serviceaccount:{namespace}:{name}"),
    })
}
