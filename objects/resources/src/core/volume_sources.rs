//! Validation of the volume sources that both pods and PersistentVolumes can have.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use values::formats;

use super::volumes::{validate_driver_name, validate_no_backsteps};

/// The kind of object that has a volume source, with the name of the volume.
#[derive(Debug, Clone, Copy)]
pub(super) enum SourceOwner<'a> {
    Pod(&'a str),
    PersistentVolume(&'a str),
}

/// The fields that a source requires, unless its other checks come first.
const REQUIRED_FIELDS: [(&str, &[&str]); 16] = [
    ("awsElasticBlockStore", &["volumeID"]),
    ("azureDisk", &["diskName", "diskURI"]),
    ("azureFile", &["secretName", "shareName"]),
    ("cephfs", &["monitors"]),
    ("cinder", &["volumeID"]),
    ("flexVolume", &["driver"]),
    ("gcePersistentDisk", &["pdName"]),
    ("glusterfs", &["endpoints", "path"]),
    ("iscsi", &["targetPortal"]),
    ("local", &["path"]),
    ("nfs", &["server", "path"]),
    ("photonPersistentDisk", &["pdID"]),
    ("portworxVolume", &["volumeID"]),
    ("rbd", &["monitors", "image"]),
    ("scaleIO", &["gateway", "system", "volumeName"]),
    ("vsphereVolume", &["volumePath"]),
];

/// Reports a source that follows another one. Compat: two names are spelt differently there.
pub(super) fn reject_second(parent: &At, name: &str, errors: &mut FieldErrors) {
    let reported = match name {
        "downwardAPI" => "downwarAPI",
        "cephfs" => "cephFS",
        name => name,
    };
    parent.reported_as(reported).forbidden(errors, "may not specify more than 1 volume type");
}

/// Validates the source `name` of a pod's volume, or of the spec of a PersistentVolume.
pub(super) fn validate(
    parent: &At,
    name: &'static str,
    owner: SourceOwner,
    errors: &mut FieldErrors,
) {
    let reported =
        parent.reported_as(if name == "gcePersistentDisk" { "persistentDisk" } else { name });
    let source = &reported.with(parent.at(name).value);
    let required = REQUIRED_FIELDS.iter().filter(|(source, _)| *source == name);
    for field in required.flat_map(|(_, fields)| *fields) {
        checks::required(&source.at(field), errors);
    }
    match name {
        "awsElasticBlockStore" | "gcePersistentDisk" if source.at("partition").int() != 0 => {
            checks::in_range(&source.at("partition"), errors, 1, 255);
        }
        "azureDisk" => validate_azure_disk(source, errors),
        "azureFile" if source.has("secretNamespace") => {
            checks::required(&source.at("secretNamespace"), errors);
        }
        "cinder" => validate_secret_reference(source, owner, errors),
        "csi" => validate_csi(source, owner, errors),
        "fc" => validate_fibre_channel(source, errors),
        "flexVolume" => validate_flex_options(source, errors),
        "flocker" => validate_flocker(source, errors),
        "glusterfs" => validate_endpoints_namespace(&source.at("endpointsNamespace"), errors),
        "hostPath" => validate_host_path(source, errors),
        "iscsi" => validate_iscsi(parent, source, owner, errors),
        "local" => validate_no_backsteps(&source.at("path"), errors),
        "nfs" if !source.text_of("path").starts_with('/') => {
            source.at("path").invalid_as(
                errors,
                source.text_of("path"),
                "must be an absolute path",
            );
        }
        "quobyte" => validate_quobyte(source, errors),
        "storageos" => {
            checks::required_format(&source.at("volumeName"), errors, formats::dns_label);
            checks::optional_format(&source.at("volumeNamespace"), errors, formats::dns_label);
            validate_secret_reference(source, owner, errors);
        }
        _ => {}
    }
}

fn validate_secret_reference(source: &At, owner: SourceOwner, errors: &mut FieldErrors) {
    if source.has("secretRef") {
        checks::required(&source.at("secretRef.name"), errors);
        if matches!(owner, SourceOwner::PersistentVolume(_)) {
            checks::required(&source.at("secretRef.namespace"), errors);
        }
    }
}

fn validate_host_path(source: &At, errors: &mut FieldErrors) {
    const TYPES: [&str; 8] = [
        "",
        "BlockDevice",
        "CharDevice",
        "Directory",
        "DirectoryOrCreate",
        "File",
        "FileOrCreate",
        "Socket",
    ];
    let path = source.at("path");
    if checks::required(&path, errors) {
        validate_no_backsteps(&path, errors);
        checks::one_of(&source.at("type"), errors, &TYPES);
    }
}

fn validate_azure_disk(source: &At, errors: &mut FieldErrors) {
    checks::one_of(&source.at("cachingMode"), errors, &["None", "ReadOnly", "ReadWrite"]);
    checks::one_of(&source.at("kind"), errors, &["Dedicated", "Managed", "Shared"]);
    let (prefix, form) = match source.text_of("kind") {
        "Managed" => (
            "/subscriptions/",
            "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}",
        ),
        _ => (
            "https://",
            "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd",
        ),
    };
    if !source.text_of("diskURI").starts_with(prefix) {
        source.at("diskURI").not_supported(errors, &[form]);
    }
}

fn validate_csi(source: &At, owner: SourceOwner, errors: &mut FieldErrors) {
    validate_driver_name(&source.at("driver"), errors);
    if matches!(owner, SourceOwner::Pod(_)) {
        let name = source.at("nodePublishSecretRef.name");
        if source.has("nodePublishSecretRef") && checks::required(&name, errors) {
            checks::format(
                &source.reported_as("name").with(name.value),
                errors,
                formats::dns_subdomain,
            );
        }
        return;
    }
    checks::required(&source.at("volumeHandle"), errors);
    let references = [
        "controllerPublishSecretRef",
        "controllerExpandSecretRef",
        "nodePublishSecretRef",
        "nodeExpandSecretRef",
    ];
    for secret in references.map(|field| source.at(field)).iter().filter(|it| it.is_set()) {
        checks::required_format(&secret.at("name"), errors, formats::dns_subdomain);
        checks::required_format(&secret.at("namespace"), errors, formats::dns_label);
    }
}

fn validate_fibre_channel(source: &At, errors: &mut FieldErrors) {
    let (targets, has_ids) = (source.at("targetWWNs"), !source.at("wwids").is_empty());
    if targets.is_empty() {
        if !has_ids {
            targets.required(errors, "must specify either targetWWNs or wwids, but not both");
        }
        return;
    }
    if has_ids {
        targets.invalid(errors, "targetWWNs and wwids can not be specified simultaneously");
    }
    if !source.has("lun") {
        source.at("lun").required(errors, "lun is required if targetWWNs is specified");
    }
    checks::in_range(&source.at("lun"), errors, 0, 255);
}

fn validate_flex_options(source: &At, errors: &mut FieldErrors) {
    for (key, option) in source.at("options").entries() {
        let domain = format!(".{}", key.split('/').next().unwrap_or(key).to_lowercase());
        if domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io") {
            option.invalid_as(errors, key, "kubernetes.io and k8s.io namespaces are reserved");
        }
    }
}

fn validate_flocker(source: &At, errors: &mut FieldErrors) {
    let name = source.at("datasetName");
    match (name.is_empty(), source.at("datasetUUID").is_empty()) {
        (true, true) => source.required(errors, "one of datasetName and datasetUUID is required"),
        (false, false) => {
            let message = "datasetName and datasetUUID can not be specified simultaneously";
            source.invalid_as(errors, "resource", message);
        }
        _ => {}
    }
    if name.text().contains('/') {
        name.invalid(errors, "must not contain '/'");
    }
}

fn validate_endpoints_namespace(namespace: &At, errors: &mut FieldErrors) {
    if namespace.is_set() && namespace.is_empty() {
        let message = "if the endpointnamespace is set, it must be a valid namespace name";
        namespace.invalid(errors, message);
    }
    checks::optional_format(namespace, errors, formats::dns_label);
}

fn validate_quobyte(source: &At, errors: &mut FieldErrors) {
    const PAIRS: &str = "must be a host:port pair or multiple pairs separated by commas";
    let registry = source.at("registry");
    if registry.is_empty() {
        registry.required(errors, PAIRS);
    } else if source.text_of("tenant").len() > 64 {
        let message = "must be a UUID and may not exceed a length of 64 characters";
        source.at("tenant").required(errors, message);
    } else if !registry.text().split(',').all(is_host_and_port) {
        registry.invalid(errors, PAIRS);
    }
    checks::required(&source.at("volume"), errors);
}

/// Returns whether a text is `HOST:PORT` or `[HOST]:PORT`. Both parts may be empty.
fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(inner) => !inner.contains(['[', ']']),
        None => !host.contains(['[', ']', ':']),
    };
    is_host && !port.contains(['[', ']'])
}

fn validate_iscsi(parent: &At, source: &At, owner: SourceOwner, errors: &mut FieldErrors) {
    const TOO_LONG: &str = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 \
        characters if iscsi.initiatorName is specified.";
    let (initiator, portal) = (source.at("initiatorName"), source.text_of("targetPortal"));
    let check_name = |at: &At, errors: &mut FieldErrors| match (is_iscsi_name(at.text()), owner) {
        (Some(true), _) => {}
        (None, SourceOwner::Pod(_)) => {
            at.invalid(errors, "must be valid format starting with iqn, eui, or naa")
        }
        _ => at.invalid(errors, "must be valid format"),
    };
    if checks::required(&source.at("iqn"), errors) {
        check_name(&source.at("iqn"), errors);
    }
    checks::in_range(&source.at("lun"), errors, 0, 255);
    let uses_chap = source.at("chapAuthDiscovery").flag() || source.at("chapAuthSession").flag();
    if uses_chap && !source.has("secretRef") {
        source.at("secretRef").required(errors, "");
    }
    if matches!(owner, SourceOwner::PersistentVolume(_)) && source.has("secretRef") {
        checks::required(&source.at("secretRef.name"), errors);
    }
    if !initiator.is_set() {
        return;
    }
    check_name(&source.reported_as("initiatorname").with(initiator.value), errors);
    match owner {
        SourceOwner::Pod(name) if name.len() + portal.len() >= 64 => {
            parent.at("name").invalid_as(errors, name, TOO_LONG);
        }
        SourceOwner::PersistentVolume(name) if name.len() + portal.len() >= 64 => {
            source.reported_as("targetportal").invalid_as(errors, portal, TOO_LONG);
        }
        _ => {}
    }
}

/// Returns whether an iSCSI name is well-formed, or `None` if it has none of the three prefixes.
fn is_iscsi_name(name: &str) -> Option<bool> {
    let has_digits = |count| {
        let digits: Vec<char> = name.chars().skip(4).take(count + 1).collect();
        digits.len() == count && digits.iter().all(char::is_ascii_alphanumeric)
    };
    match name.get(..3)? {
        "iqn" => Some(is_iscsi_qualified_name(name)),
        "eui" => Some(has_digits(16)),
        "naa" => Some(has_digits(32)),
        _ => None,
    }
}

/// Returns whether a name ends in `iqn.YYYY-MM.DOMAIN:TARGET`.
fn is_iscsi_qualified_name(name: &str) -> bool {
    const START: &[u8] = b"iqn.0000-00.";
    let is_forbidden = |it: char| ",;*&$|".contains(it) || it.is_ascii_whitespace();
    let is_outside_domain = |it: char| !it.is_ascii_alphanumeric() && !matches!(it, '-' | '.');
    let begins_name = |window: &[u8]| {
        let mut pairs = START.iter().zip(window);
        pairs.all(|(wanted, byte)| wanted == byte || (*wanted == b'0' && byte.is_ascii_digit()))
    };
    let tail = name.rsplit(is_forbidden).next().unwrap_or(name);
    // The last colon may belong to the target, which needs at least one character.
    let parts = tail.strip_suffix(|_| true).unwrap_or(tail).rsplit(':').skip(1);
    let mut domains = parts.filter_map(|part| part.rsplit(is_outside_domain).next());
    domains.any(|domain| domain.as_bytes().windows(START.len() + 1).any(begins_name))
}
