//! Validates the certificate in the status of a PodCertificateRequest: the certificate must match
//! the requested key, the status must state its validity times, and it is immutable once set.
//!
//! *Source*: `ValidatePodCertificateRequestStatusUpdate`.

use api_base::status::{BadValue, FieldErrors};
use api_base::validation::at::At;
use api_base::validation::conditions::conditions;
use credentials::names::AlternativeName;
use credentials::{Certificate, CertificateRequest, pem};
use jiff::{SignedDuration, Timestamp};
use registry::Seams;
use registry::names::parse_time;
use schema::Value;

/// The terminal conditions of a PodCertificateRequest.
const TERMINAL_CONDITIONS: [&str; 3] = ["Issued", "Denied", "Failed"];
/// The maximum size of a certificate chain. *Units*: bytes.
const CHAIN_MAX: usize = 100 * 1024;
/// The maximum difference between a certificate's `notBefore` time and the current time.
const SKEW: SignedDuration = SignedDuration::from_mins(5);
/// The minimum distance of `beginRefreshAt` from both `notBefore` and `notAfter`.
const REFRESH_MARGIN: SignedDuration = SignedDuration::from_mins(10);
const LIFETIME_MIN: SignedDuration = SignedDuration::from_hours(1);

/// Validates an update of the status of a PodCertificateRequest.
pub(super) fn validate_status_update(new: &At, old: &At, seams: &Seams, errors: &mut FieldErrors) {
    let status = new.at("status");
    validate_terminal_conditions(&status.at("conditions"), errors);
    conditions(&status.at("conditions"), errors);
    if !errors.is_empty() {
        return;
    }
    if terminal_condition(old).is_some() {
        let message = "immutable after PodCertificateRequest is issued, denied, or failed";
        return validate_unchanged(&status, old.at("status").value, message, errors);
    }
    match terminal_condition(new) {
        Some("Issued") => validate_issued(new, seams.clock.now(), errors),
        Some(_) => {
            let others = status.value.as_object().into_iter().flatten();
            if others.into_iter().any(|(name, value)| name != "conditions" && !value.is_null()) {
                let message = "non-condition status fields must be empty when denying or failing the \
                             PodCertificateRequest";
                status.invalid_as(errors, BadValue::Omitted, message);
            }
        }
        None => {
            let message =
                "status is immutable unless transitioning to \"Issued\", \"Denied\", or \"Failed\"";
            validate_unchanged(&status, old.at("status").value, message, errors);
        }
    }
}

/// Validates the conditions: only terminal conditions are allowed, at most one, and its status must
/// be `True`.
fn validate_terminal_conditions(list: &At, errors: &mut FieldErrors) {
    let mut count = 0;
    // Compat: the paths in these errors have a dot before the index.
    for (index, condition) in list.items().enumerate() {
        let index = format!("[{index}]");
        let condition = list.reported_as(&index).with(condition.value);
        let (kind, status) = (condition.at("type"), condition.at("status"));
        if !TERMINAL_CONDITIONS.contains(&kind.text()) {
            kind.not_supported(errors, &TERMINAL_CONDITIONS);
            continue;
        }
        count += 1;
        if count > 1 {
            let message = "There may be at most one condition with type \"Issued\", \"Denied\", or \
                         \"Failed\"";
            kind.invalid(errors, message);
        }
        if status.text() != "True" {
            status.not_supported(errors, &["True"]);
        }
    }
}

/// Returns the type of the request's terminal condition, if it has one.
fn terminal_condition<'v>(request: &At<'_, 'v>) -> Option<&'v str> {
    let list = request.at("status.conditions");
    let is_terminal = |it: &At<'_, 'v>| {
        TERMINAL_CONDITIONS.contains(&it.text_of("type")) && it.text_of("status") == "True"
    };
    list.items().find(is_terminal).map(|it| it.text_of("type"))
}

fn validate_unchanged(status: &At, old: &Value, message: &str, errors: &mut FieldErrors) {
    if status.value != old {
        status.invalid_as(errors, BadValue::Omitted, message);
    }
}

/// Validates the issued certificate chain, and the status fields that describe its leaf
/// certificate.
fn validate_issued(request: &At, now: Timestamp, errors: &mut FieldErrors) {
    let chain = request.at("status.certificateChain");
    if chain.text().len() > CHAIN_MAX {
        return chain.too_long(errors, CHAIN_MAX);
    }
    let mut blocks = pem::blocks(chain.text().as_bytes()).flatten();
    let Some(first) = blocks.next() else {
        return chain
            .invalid(errors, "issued certificate chain must contain at least one certificate");
    };
    let only = "issued certificate chain must consist entirely of CERTIFICATE PEM blocks";
    if first.label != "CERTIFICATE" {
        return chain.invalid(errors, only);
    }
    let Some(leaf) = Certificate::from_der(&first.contents) else {
        return chain.invalid(errors, "leaf certificate does not parse as valid X.509");
    };
    validate_names(&leaf, &chain, errors);
    if requested_key(&request.at("spec")).is_none_or(|key| key != leaf.key) {
        let message = "leaf certificate was not issued to the requested public key";
        return chain.invalid(errors, message);
    }
    validate_times(request, &leaf, now, errors);
    if !errors.is_empty() {
        return;
    }
    for block in blocks {
        if block.label != "CERTIFICATE" {
            // Compat: kube-apiserver's message contains this misspelling.
            return chain.invalid(errors, only.replace("CERTIFICATE", "CERTFICATE"));
        }
        if Certificate::from_der(&block.contents).is_none() {
            let message = "intermediate certificate does not parse as valid X.509";
            return chain.invalid(errors, message);
        }
    }
}

/// Validates the format of the DNS names and email addresses in a leaf certificate.
fn validate_names(leaf: &Certificate, chain: &At, errors: &mut FieldErrors) {
    for name in &leaf.names {
        let mut fault = |name: &str, message: &str| chain.invalid_as(errors, name, message);
        match name {
            AlternativeName::Dns(name) => {
                if name.is_empty() {
                    fault(name, "leaf certificate should not contain empty DNSName");
                }
                if name.contains("..") {
                    fault(name, "leaf certificate's DNSName should not contain '..'");
                }
                if name.starts_with('.') || name.ends_with('.') {
                    fault(name, "leaf certificate's DNSName should not start or end with '.'");
                }
            }
            AlternativeName::Email(address) => {
                let parts = address.rsplit_once('@');
                if parts.is_none_or(|(local_part, host)| local_part.is_empty() || host.is_empty()) {
                    fault(address, "leaf certificate should not contain invalid EmailAddress");
                }
            }
            _ => {}
        }
    }
}

/// Returns the public key for which the certificate was requested.
fn requested_key(spec: &At) -> Option<Vec<u8>> {
    let bytes =
        |field: &'static str| values::base64::decode(spec.text_of(field)).unwrap_or_default();
    match spec.at("stubPKCS10Request").is_empty() {
        true => Some(bytes("pkixPublicKey")),
        false => CertificateRequest::key_in(&bytes("stubPKCS10Request")).ok(),
    }
}

/// Validates that the times in the status match the certificate, and that the certificate's
/// lifetime does not exceed the requested maximum.
fn validate_times(request: &At, leaf: &Certificate, now: Timestamp, errors: &mut FieldErrors) {
    let status = request.at("status");
    let [begins, ends, refreshes] =
        ["notBefore", "notAfter", "beginRefreshAt"].map(|it| status.at(it));
    let of_certificate = "must be present and consistent with the issued certificate";
    let in_range = "must be present and in the range [notbefore+10min, notafter-10min]";
    for (at, message) in
        [(&begins, of_certificate), (&ends, of_certificate), (&refreshes, in_range)]
    {
        if !at.is_set() {
            at.required(errors, message);
        }
    }
    let times = [&begins, &ends, &refreshes].map(|at| parse_time(at.text()));
    let [Some(begin), Some(end), Some(refresh)] = times else { return };
    if begin.as_second() != leaf.validity.start {
        let message = "must be set to the NotBefore time encoded in the leaf certificate";
        return begins.invalid(errors, message);
    }
    if begin.duration_since(now).abs() >= SKEW {
        let message = "must be set to within 5 minutes of kube-apiserver's current time";
        return begins.invalid(errors, message);
    }
    if end.as_second() != leaf.validity.end - 1 {
        let message = "must be set to the NotAfter time encoded in the leaf certificate";
        return ends.invalid(errors, message);
    }
    let lifetime = end.duration_since(begin);
    let longest = request.at("spec.maxExpirationSeconds").int();
    let fault = if lifetime < LIFETIME_MIN {
        Some("leaf certificate lifetime must be >= 1 hour".to_owned())
    } else if lifetime.as_secs() > longest {
        let message = "leaf certificate lifetime must be <= spec.maxExpirationSeconds";
        Some(format!("{message} ({longest})"))
    } else {
        None
    };
    if let Some(message) = fault {
        // Compat: the error reports the lifetime in nanoseconds.
        let bad_value = Value::from(lifetime.as_secs().saturating_mul(1_000_000_000));
        return request.at("status.certificateChain").invalid_as(errors, bad_value, message);
    }
    if refresh.duration_since(begin) < REFRESH_MARGIN {
        refreshes.invalid(errors, "must be at least 10 minutes after status.notBefore");
    } else if end.duration_since(refresh) < REFRESH_MARGIN {
        refreshes.invalid(errors, "must be at least 10 minutes before status.notAfter");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use rcgen::{CertificateParams, KeyPair, PublicKeyData as _, date_time_ymd};
    use registry::Clock;
    use serde_json::json;

    use super::*;

    struct FixedClock;

    impl Clock for FixedClock {
        fn now(&self) -> Timestamp {
            "2026-01-01T00:01:00Z".parse().expect("a time")
        }
    }

    /// Issues a one-day certificate for `key`, applies `change` to the request, and returns the
    /// validation errors of the status update.
    fn status_errors(key: &KeyPair, change: impl Fn(&mut Value)) -> String {
        let mut params = CertificateParams::new(vec!["a.b".to_owned()]).expect("valid names");
        params.not_before = date_time_ymd(2026, 1, 1);
        params.not_after = date_time_ymd(2026, 1, 2);
        let certificate = params.self_signed(key).expect("signed").pem();
        let public_key = KeyPair::from_pem(KEY).expect("a key").subject_public_key_info();
        let mut request = json!({"spec": {
            "maxExpirationSeconds": 86400, "pkixPublicKey": STANDARD.encode(public_key),
        }});
        let old = request.clone();
        request["status"] = json!({
            "conditions": [{"type": "Issued", "status": "True", "reason": "Signed",
                "lastTransitionTime": "2026-01-01T00:00:00Z"}],
            "certificateChain": certificate,
            "notBefore": "2026-01-01T00:00:00Z",
            "beginRefreshAt": "2026-01-01T12:00:00Z",
            "notAfter": "2026-01-02T00:00:00Z",
        });
        change(&mut request);
        let seams = Seams { clock: Arc::new(FixedClock), ..Seams::default() };
        let mut errors = FieldErrors::new();
        validate_status_update(&At::root(&request), &At::root(&old), &seams, &mut errors);
        errors.aggregate().unwrap_or_default()
    }

    const KEY: &str = include_str!("../../tests/pod_certificate.key");

    #[test]
    fn issued_certificate_must_match_the_requested_key_and_the_status_times() {
        let key = KeyPair::from_pem(KEY).expect("a key");
        assert_eq!(status_errors(&key, |_| {}), "");
        let other = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("generated");
        assert!(status_errors(&other, |_| {}).contains("not issued to the requested public key"));
        let table: [(&str, Value, &str); 5] = [
            ("/status/notBefore", json!("2026-01-01T00:00:01Z"), "the NotBefore time encoded"),
            ("/status/notAfter", json!("2026-01-01T23:00:00Z"), "the NotAfter time encoded"),
            ("/status/beginRefreshAt", json!("2026-01-01T00:09:00Z"), "after status.notBefore"),
            ("/status/beginRefreshAt", json!("2026-01-01T23:51:00Z"), "before status.notAfter"),
            ("/spec/maxExpirationSeconds", json!(86_399), "<= spec.maxExpirationSeconds (86399)"),
        ];
        for (pointer, value, message) in table {
            let errors = status_errors(&key, |request| {
                *request.pointer_mut(pointer).expect("the field exists") = value.clone();
            });
            assert!(errors.contains(message), "{pointer}: {errors}");
        }
    }
}
