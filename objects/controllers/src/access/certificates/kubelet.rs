//! Validates the certificate requests of kubelets.
//!
//! Invariant: the subject of a node's certificate names only the node and the group of nodes.
//! Compat: the error messages are kube-controller-manager's.

use credentials::CertificateRequest;
use credentials::request::AlternativeName;

const DIGITAL_SIGNATURE: &str = "digital signature";
const KEY_ENCIPHERMENT: &str = "key encipherment";

/// Checks that a request is valid for a kubelet client certificate.
pub(crate) fn check_client(request: &CertificateRequest, usages: &[String]) -> Result<(), String> {
    check_group(request)?;
    if let Some(name) = request.names.first() {
        let kind = match name {
            AlternativeName::Dns(_) => "DNS",
            AlternativeName::Email(_) => "Email",
            AlternativeName::Ip(_) => "IP",
            AlternativeName::Uri(_) => "URI",
        };
        return Err(format!("{kind} subjectAltNames are not allowed"));
    }
    check_name(request)?;
    check_usages(usages, "client auth")
}

/// Checks that a request is valid for a kubelet serving certificate.
pub(super) fn check_serving(request: &CertificateRequest, usages: &[String]) -> Result<(), String> {
    check_group(request)?;
    let has = |wanted: fn(&AlternativeName) -> bool| request.names.iter().any(wanted);
    if !has(|name| matches!(name, AlternativeName::Dns(_) | AlternativeName::Ip(_))) {
        return Err("DNS or IP subjectAltName is required".to_owned());
    }
    if has(|name| matches!(name, AlternativeName::Email(_))) {
        return Err("Email subjectAltNames are not allowed".to_owned());
    }
    if has(|name| matches!(name, AlternativeName::Uri(_))) {
        return Err("URI subjectAltNames are not allowed".to_owned());
    }
    check_usages(usages, "server auth")?;
    check_name(request)
}

fn check_group(request: &CertificateRequest) -> Result<(), String> {
    match request.organizations.as_slice() {
        [one] if one == "system:nodes" => Ok(()),
        _ => Err("subject organization is not system:nodes".to_owned()),
    }
}

fn check_name(request: &CertificateRequest) -> Result<(), String> {
    if request.common_name.starts_with("system:node:") {
        return Ok(());
    }
    Err("subject common name does not begin with system:node:".to_owned())
}

/// Checks the requested usages. Key encipherment is optional, because elliptic-curve keys do not
/// support it.
fn check_usages(usages: &[String], purpose: &str) -> Result<(), String> {
    let known = [purpose, DIGITAL_SIGNATURE, KEY_ENCIPHERMENT];
    let has = |usage: &str| usages.iter().any(|one| one == usage);
    if usages.iter().all(|usage| known.contains(&usage.as_str()))
        && has(purpose)
        && has(DIGITAL_SIGNATURE)
    {
        return Ok(());
    }
    let mut known = known;
    known.sort_unstable();
    Err(format!("usages did not match [{}]", known.join(" ")))
}
