//! The checks of the `baseline` Pod Security level, which forbids access to the host.

use std::collections::BTreeSet;

use api_base::status::quoted;
use schema::Value;

use super::checks::{ContainerNames, Pod, Violation, items, plural, quoted_list, text};

/// The capabilities that containers have by default.
const CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// The safe sysctls, which affect only the pod, each with the minor version from which it is
/// allowed.
const SYSCTLS: [(&str, u64); 14] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
    ("net.ipv4.tcp_slow_start_after_idle", 37),
    ("net.ipv4.tcp_notsent_lowat", 37),
];

/// The allowed SELinux types, each with the minor version from which it is allowed.
const SELINUX_TYPES: [(&str, u64); 5] = [
    ("", 0),
    ("container_t", 0),
    ("container_init_t", 0),
    ("container_kvm_t", 0),
    ("container_engine_t", 31),
];

fn may_be_set(known: &[(&str, u64)], name: &str, minor: u64) -> bool {
    known.iter().any(|(known, since)| *known == name && *since <= minor)
}

/// Returns whether a profile's type is neither `RuntimeDefault` nor `Localhost`, and if so adds the
/// type to `types`.
pub(super) fn is_forbidden_profile<'a>(profile: &'a Value, types: &mut BTreeSet<&'a str>) -> bool {
    let name = text(&profile["type"]);
    let is_other = !profile.is_null() && !matches!(name, "RuntimeDefault" | "Localhost");
    if is_other {
        types.insert(name);
    }
    is_other
}

pub(super) fn app_armor(pod: Pod<'_>, _: u64) -> Option<Violation> {
    const ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";
    let mut types = BTreeSet::new();
    let mut setters = pod.setters(|at| is_forbidden_profile(&at["appArmorProfile"], &mut types));
    let annotations = pod.annotations.as_object().into_iter().flatten();
    let is_other = |name: &str, value: &str| {
        let is_usual = matches!(value, "" | "runtime/default") || value.starts_with("localhost/");
        name.starts_with(ANNOTATION) && !is_usual
    };
    let annotations: BTreeSet<String> = annotations
        .filter(|(name, value)| is_other(name, text(value)))
        .map(|(name, value)| format!("{name}={}", quoted(text(value))))
        .collect();
    if !annotations.is_empty() {
        setters.push(plural(annotations.len(), "annotation", "annotations").to_owned());
    }
    let values: Vec<&str> = types.into_iter().chain(annotations.iter().map(|it| &it[..])).collect();
    (!setters.is_empty()).then(|| Violation {
        reason: plural(values.len(), "forbidden AppArmor profile", "forbidden AppArmor profiles"),
        detail: format!(
            "{} must not set AppArmor profile type to {}",
            setters.join(" and "),
            quoted_list(&values)
        ),
    })
}

pub(super) fn capabilities(pod: Pod<'_>, _: u64) -> Option<Violation> {
    let mut added = BTreeSet::new();
    let containers =
        pod.containers_that(|one| adds_forbidden_capabilities(one, &CAPABILITIES, &mut added))?;
    Some(Violation {
        reason: "non-default capabilities",
        detail: must_not_add(&containers, &added),
    })
}

/// Returns whether a container adds capabilities outside `allowed`, and collects them in `others`.
pub(super) fn adds_forbidden_capabilities<'a>(
    container: &'a Value,
    allowed: &[&str],
    others: &mut BTreeSet<&'a str>,
) -> bool {
    let added = items(&container["securityContext"]["capabilities"]["add"]).map(text);
    let added: Vec<&str> = added.filter(|name| !allowed.contains(name)).collect();
    others.extend(&added);
    !added.is_empty()
}

pub(super) fn must_not_add(containers: &ContainerNames, added: &BTreeSet<&str>) -> String {
    let (who, what) = (&containers.text, quoted_list(added));
    format!("{who} must not include {what} in securityContext.capabilities.add")
}

pub(super) fn host_namespaces(pod: Pod<'_>, _: u64) -> Option<Violation> {
    let fields = ["hostNetwork", "hostPID", "hostIPC"];
    let shared = fields.into_iter().filter(|field| pod.spec[*field] == true);
    let shared: Vec<String> = shared.map(|field| format!("{field}=true")).collect();
    (!shared.is_empty()).then(|| Violation { reason: "host namespaces", detail: shared.join(", ") })
}

pub(super) fn host_paths(pod: Pod<'_>, _: u64) -> Option<Violation> {
    let volumes = items(&pod.spec["volumes"]).filter(|volume| !volume["hostPath"].is_null());
    let names: Vec<&str> = volumes.map(|volume| text(&volume["name"])).collect();
    (!names.is_empty()).then(|| Violation {
        reason: "hostPath volumes",
        detail: format!("{} {}", plural(names.len(), "volume", "volumes"), quoted_list(&names)),
    })
}

pub(super) fn host_ports(pod: Pod<'_>, _: u64) -> Option<Violation> {
    let mut ports = BTreeSet::new();
    let containers = pod.containers_that(|container| {
        let used = items(&container["ports"]).filter_map(|port| port["hostPort"].as_i64());
        let used: Vec<String> = used.filter(|port| *port != 0).map(|it| it.to_string()).collect();
        let uses_any = !used.is_empty();
        ports.extend(used);
        uses_any
    })?;
    let word = plural(ports.len(), "hostPort", "hostPorts");
    let ports: Vec<String> = ports.into_iter().collect();
    let ContainerNames { text, use_word } = containers;
    Some(Violation {
        reason: "hostPort",
        detail: format!("{text} {use_word} {word} {}", ports.join(", ")),
    })
}

pub(super) fn probe_hosts(pod: Pod<'_>, _: u64) -> Option<Violation> {
    let (mut names, mut hosts) = (BTreeSet::new(), BTreeSet::new());
    for container in pod.containers() {
        let lifecycle = &container["lifecycle"];
        let handlers = [
            &container["livenessProbe"],
            &container["readinessProbe"],
            &container["startupProbe"],
            &lifecycle["postStart"],
            &lifecycle["preStop"],
        ];
        let probed_hosts =
            handlers.iter().flat_map(|it| [&it["httpGet"]["host"], &it["tcpSocket"]["host"]]);
        for host in probed_hosts.map(text).filter(|host| !host.is_empty()) {
            names.insert(text(&container["name"]));
            hosts.insert(host);
        }
    }
    let ContainerNames { text, use_word } = ContainerNames::sorted(names)?;
    let word = plural(hosts.len(), "probe or lifecycle host", "probe or lifecycle hosts");
    Some(Violation {
        reason: "probe or lifecycle host",
        detail: format!("{text} {use_word} {word} {}", quoted_list(&hosts)),
    })
}

pub(super) fn privileged(pod: Pod<'_>, _: u64) -> Option<Violation> {
    let containers = pod.containers_that(|one| one["securityContext"]["privileged"] == true)?;
    let detail = format!("{} must not set securityContext.privileged=true", containers.text);
    Some(Violation { reason: "privileged", detail })
}

pub(super) fn proc_mount(pod: Pod<'_>, minor: u64) -> Option<Violation> {
    if minor >= 35 && pod.has_user_namespace() {
        return None;
    }
    let mut mounts = BTreeSet::new();
    let containers = pod.containers_that(|container| {
        let mount = container["securityContext"]["procMount"].as_str();
        let other = mount.filter(|mount| *mount != "Default");
        mounts.extend(other);
        other.is_some()
    })?;
    let (who, what) = (containers.text, quoted_list(&mounts));
    let detail = format!("{who} must not set securityContext.procMount to {what}");
    Some(Violation { reason: "procMount", detail })
}

pub(super) fn selinux(pod: Pod<'_>, minor: u64) -> Option<Violation> {
    let (mut types, mut sets_user, mut sets_role) = (BTreeSet::new(), false, false);
    let setters = pod.setters(|context| {
        let options = &context["seLinuxOptions"];
        let [kind, user, role] = ["type", "user", "role"].map(|field| text(&options[field]));
        let is_other = !may_be_set(&SELINUX_TYPES, kind, minor);
        if is_other {
            types.insert(kind);
        }
        sets_user |= !user.is_empty();
        sets_role |= !role.is_empty();
        is_other || !user.is_empty() || !role.is_empty()
    });
    let types = (!types.is_empty())
        .then(|| format!("{} {}", plural(types.len(), "type", "types"), quoted_list(&types)));
    let user = sets_user.then(|| "user may not be set".to_owned());
    let role = sets_role.then(|| "role may not be set".to_owned());
    let faults: Vec<String> = [types, user, role].into_iter().flatten().collect();
    (!setters.is_empty()).then(|| Violation {
        reason: "seLinuxOptions",
        detail: format!(
            "{} set forbidden securityContext.seLinuxOptions: {}",
            setters.join(" and "),
            faults.join("; ")
        ),
    })
}

pub(super) fn seccomp(pod: Pod<'_>, minor: u64) -> Option<Violation> {
    if minor < 19 {
        return seccomp_annotations(pod);
    }
    let mut types = BTreeSet::new();
    let setters =
        pod.setters(|context| is_forbidden_profile(&context["seccompProfile"], &mut types));
    (!setters.is_empty()).then(|| Violation {
        reason: "seccompProfile",
        detail: format!(
            "{} must not set securityContext.seccompProfile.type to {}",
            setters.join(" and "),
            quoted_list(&types)
        ),
    })
}

/// Checks the seccomp annotations, which held the profiles before the `seccompProfile` fields
/// existed.
fn seccomp_annotations(pod: Pod<'_>) -> Option<Violation> {
    const POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
    let of_container = |container: &Value| {
        format!("container.seccomp.security.alpha.kubernetes.io/{}", text(&container["name"]))
    };
    let names = std::iter::once(POD.to_owned()).chain(pod.containers().map(of_container));
    let is_usual = |value: &str| {
        matches!(value, "runtime/default" | "docker/default") || value.starts_with("localhost/")
    };
    let others = names.filter_map(|name| {
        let value = pod.annotations[&name].as_str().filter(|value| !is_usual(value))?;
        Some(format!("{name}={}", quoted(value)))
    });
    let others: BTreeSet<String> = others.collect();
    let word = plural(others.len(), "annotation", "annotations");
    let others: Vec<String> = others.into_iter().collect();
    (!others.is_empty()).then(|| Violation {
        reason: "seccompProfile",
        detail: format!("forbidden {word} {}", others.join(", ")),
    })
}

pub(super) fn sysctls(pod: Pod<'_>, minor: u64) -> Option<Violation> {
    let names = items(&pod.context()["sysctls"]).map(|sysctl| text(&sysctl["name"]));
    let others: Vec<&str> = names.filter(|name| !may_be_set(&SYSCTLS, name, minor)).collect();
    (!others.is_empty())
        .then(|| Violation { reason: "forbidden sysctls", detail: others.join(", ") })
}

pub(super) fn host_process(pod: Pod<'_>, _: u64) -> Option<Violation> {
    let setters = pod.setters(|context| context["windowsOptions"]["hostProcess"] == true);
    let message = "must not set securityContext.windowsOptions.hostProcess=true";
    (!setters.is_empty()).then(|| Violation {
        reason: "hostProcess",
        detail: format!("{} {message}", setters.join(" and ")),
    })
}
