//! Validation of the Windows-specific options of a pod and its containers.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use values::formats;

/// The maximum size of an inline GMSA credential spec. *Units*: bytes.
const SPEC_BYTES_MAX: usize = 64 << 10;
const DOMAIN_BYTES_MAX: usize = 256;
const USER_BYTES_MAX: usize = 104;

/// Validates `windowsOptions`, which sets the account that containers run as.
pub(super) fn validate_options(options: &At, errors: &mut FieldErrors) {
    let name = options.at("gmsaCredentialSpecName");
    if name.is_set() {
        checks::format(&name, errors, formats::dns_subdomain);
    }
    let spec = options.at("gmsaCredentialSpec");
    if spec.is_set() && spec.is_empty() {
        spec.invalid(errors, "gmsaCredentialSpec cannot be an empty string");
    } else if spec.text().len() > SPEC_BYTES_MAX {
        spec.invalid(errors, "gmsaCredentialSpec size must be under 64 KiB");
    }
    let user = options.at("runAsUserName");
    if user.is_set() {
        for fault in user_name_errors(user.text()) {
            user.invalid(errors, fault);
        }
    }
}

/// Returns the errors in a Windows user name of the form `USER` or `DOMAIN\USER`.
fn user_name_errors(text: &str) -> Vec<String> {
    let single_error = |message: &str| vec![format!("runAsUserName {message}")];
    if text.is_empty() {
        return single_error("cannot be an empty string");
    }
    if text.chars().any(char::is_control) {
        return single_error("cannot contain control characters");
    }
    let (domain, user) = match text.split_once('\\') {
        Some((_, user)) if user.contains('\\') => {
            return single_error("cannot contain more than one backslash");
        }
        Some((domain, user)) => (Some(domain), user),
        None => (None, text),
    };
    let mut faults = Vec::new();
    let mut add = |message: &str| faults.push(format!("runAsUserName's {message}"));
    if let Some(domain) = domain {
        if domain.len() >= DOMAIN_BYTES_MAX {
            add("Domain length must be under 256 characters");
        }
        if !is_net_bios(domain) && !is_host_name(domain) {
            add("Domain doesn't match the NetBios nor the DNS format");
        }
    }
    if user.is_empty() {
        add("User cannot be empty");
    } else if user.len() > USER_BYTES_MAX {
        add("User length must not be longer than 104 characters");
    }
    if !user.is_empty() && user.chars().all(|letter| matches!(letter, '.' | ' ')) {
        add("User cannot contain only periods or spaces");
    }
    if user.contains(|letter| r#""/\:;|=,+*?<>@[]"#.contains(letter)) {
        add(r#"User cannot contain the following characters: "/\:;|=,+*?<>@[]"#);
    }
    faults
}

fn is_net_bios(domain: &str) -> bool {
    let is_bad = |letter| r#"\/:*?"<>|"#.contains(letter);
    (1..=15).contains(&domain.chars().count())
        && !domain.starts_with('.')
        && !domain.contains(is_bad)
}

fn is_host_name(domain: &str) -> bool {
    formats::any_case_subdomain(domain).is_empty()
}

/// Validates HostProcess containers: either all containers of a pod or none must be HostProcess
/// containers, and such a pod must use the host network.
pub(super) fn validate_host_process(spec: &At, errors: &mut FieldErrors) {
    let host_process_of =
        |at: &At| at.at("securityContext.windowsOptions.hostProcess").value.as_bool();
    let pod = host_process_of(spec);
    let (mut all, mut on_host) = (0, 0);
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        for container in spec.at(list).items() {
            let own = host_process_of(&container);
            if let (Some(pod), Some(_)) = (pod, own.filter(|own| Some(*own) != pod)) {
                let message = "pod hostProcess value must be identical if both are specified, was";
                let field = container.at("securityContext.windowsOptions.hostProcess");
                field.invalid(errors, format!("{message} {pod}"));
            }
            all += 1;
            on_host += usize::from(own.or(pod).unwrap_or(false));
        }
    }
    if on_host == 0 {
        return;
    }
    if on_host < all {
        let message = "If pod contains any hostProcess containers then all containers must be \
            HostProcess containers";
        spec.invalid_as(errors, "", message);
    }
    let network = spec.at("hostNetwork");
    if !network.flag() {
        let message = "hostNetwork must be true if pod contains any hostProcess containers";
        network.invalid_as(errors, false, message);
    }
}

/// The fields of a pod's spec that only Linux has.
const LINUX_POD_FIELDS: [&str; 15] = [
    "securityContext.appArmorProfile",
    "securityContext.seLinuxOptions",
    "securityContext.seccompProfile",
    "securityContext.fsGroup",
    "securityContext.fsGroupChangePolicy",
    "securityContext.sysctls",
    "securityContext.runAsUser",
    "securityContext.runAsGroup",
    "securityContext.supplementalGroups",
    "securityContext.supplementalGroupsPolicy",
    "securityContext.seLinuxChangePolicy",
    "hostUsers",
    "hostPID",
    "hostIPC",
    "shareProcessNamespace",
];

/// The fields of a container that only Linux has.
const LINUX_CONTAINER_FIELDS: [&str; 10] = [
    "securityContext.appArmorProfile",
    "securityContext.seLinuxOptions",
    "securityContext.seccompProfile",
    "securityContext.capabilities",
    "securityContext.readOnlyRootFilesystem",
    "securityContext.privileged",
    "securityContext.allowPrivilegeEscalation",
    "securityContext.procMount",
    "securityContext.runAsUser",
    "securityContext.runAsGroup",
];

/// Rejects the fields that do not exist on the operating system that a pod names.
pub(super) fn validate_fields_of_os(spec: &At, errors: &mut FieldErrors) {
    const OPTIONS: &[&str] = &["securityContext.windowsOptions"];
    let (of_pod, of_container, message) = match spec.text_of("os.name") {
        "linux" => (OPTIONS, OPTIONS, "windows options cannot be set for a linux pod"),
        "windows" => {
            (&LINUX_POD_FIELDS[..], &LINUX_CONTAINER_FIELDS[..], "cannot be set for a windows pod")
        }
        _ => return,
    };
    let mut reject = |owner: &At, fields: &[&'static str]| {
        for field in fields.iter().filter(|field| owner.has(field)) {
            owner.at(field).forbidden(errors, message);
        }
    };
    reject(spec, of_pod);
    for list in super::CONTAINER_LISTS {
        spec.at(list).items().for_each(|container| reject(&container, of_container));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_user_name_must_be_a_user_with_an_optional_domain() {
        for good in ["ContainerUser", r"NT AUTHORITY\SYSTEM", r"a..b\c", r"a.example.com\b"] {
            assert_eq!(user_name_errors(good), [""; 0], "{good}");
        }
        for (bad, message) in [
            ("", "runAsUserName cannot be an empty string"),
            ("a\u{1}", "runAsUserName cannot contain control characters"),
            (r"a\b\c", "runAsUserName cannot contain more than one backslash"),
            (r"\b", "runAsUserName's Domain doesn't match the NetBios nor the DNS format"),
            (r"a<\b", "runAsUserName's Domain doesn't match the NetBios nor the DNS format"),
            (r"a\", "runAsUserName's User cannot be empty"),
            ("...", "runAsUserName's User cannot contain only periods or spaces"),
        ] {
            assert_eq!(user_name_errors(bad), [message], "{bad:?}");
        }
    }
}
