//! The differences that are accepted, each with its reason: the one table of them.
//!
//! Invariant: `docs/compatibility/kubernetes.md` shows this table; a test compares the two.

/// A difference that stands.
#[derive(Debug)]
pub struct AcceptedDifference {
    /// Method and resource, with `*`.
    pub asked: &'static str,
    /// Where in the answer, with `*`.
    pub place: &'static str,
    /// `real | ours` as the report shows them, with `*`; `None` matches any values.
    pub values: Option<&'static str>,
    /// Why the difference is accepted.
    pub reason: &'static str,
}

/// All of them.
pub const ACCEPTED: &[AcceptedDifference] = &[
    AcceptedDifference {
        asked: "GET version",
        place: "body.compiler",
        values: None,
        reason: "the compiler that built it",
    },
    AcceptedDifference {
        asked: "GET version",
        place: "body.goVersion",
        values: None,
        reason: "the compiler that built it",
    },
    AcceptedDifference {
        asked: "GET version",
        place: "body.gitCommit",
        values: None,
        reason: "what it was built from",
    },
    AcceptedDifference {
        asked: "GET version",
        place: "body.engramVersion",
        values: None,
        reason: "our own version, beside that of the API",
    },
    AcceptedDifference {
        asked: "*",
        place: "*columnDefinitions[].description",
        values: None,
        reason: "what a Table says of its columns is in our words; names, types, formats and priorities are theirs",
    },
    AcceptedDifference {
        asked: "GET apis*",
        place: "body.*versions[*v1beta1]",
        values: Some("nothing | an object"),
        reason: "`batch/v1beta1` is served beside `batch/v1`",
    },
    AcceptedDifference {
        asked: "GET ",
        place: "body.paths*",
        values: None,
        reason: "the list of paths: ours has those that it serves",
    },
    AcceptedDifference {
        asked: "GET componentstatuses",
        place: "body.items[*",
        values: Some("an object | nothing"),
        reason: "the one component that ours knows is its store",
    },
    AcceptedDifference {
        asked: "GET openapi/v3",
        place: "body",
        values: None,
        reason: "paths and hashes of documents are each server's own",
    },
    AcceptedDifference {
        asked: "* pods*",
        place: "*message",
        values: Some("*pod updates may not change fields*"),
        reason: "the real one shows how its internal forms of both objects differ",
    },
    AcceptedDifference {
        asked: "* jobs",
        place: "*message",
        values: Some("*Invalid value: {*"),
        reason: "the real one prints its internal Go types",
    },
    AcceptedDifference {
        asked: "* statefulsets",
        place: "*message",
        values: Some("*Invalid value: [{*field is immutable*"),
        reason: "the real one prints its internal Go types",
    },
    AcceptedDifference {
        asked: "* persistentvolume*",
        place: "*message",
        values: Some("*immutable after creation*"),
        reason: "the real one prints its internal Go types",
    },
    AcceptedDifference {
        asked: "GET namespaces",
        place: "body.items[*",
        values: Some("*object*"),
        reason: "the ConfigMaps that the real one makes for itself",
    },
    AcceptedDifference {
        asked: "* configmaps",
        place: "*message",
        values: Some("*found a tab*"),
        reason: "the words of Go's YAML parser",
    },
    AcceptedDifference {
        asked: "WATCH configmaps",
        place: "events length",
        values: Some("0 | 1"),
        reason: "a watch that times out at once: the real one sometimes sends an event, ours \
            always does",
    },
    AcceptedDifference {
        asked: "PATCH deployments",
        place: "header.warning",
        values: Some("*$setElementOrder/* | nothing"),
        reason: "the real one first patches what its cache has, which may be older, and also \
            warns about that attempt",
    },
];

/// What differs where the conversations do not ask: what, and how.
pub const NOT_ASKED: &[(&str, &str)] = &[
    (
        "patches of webhooks that change nothing",
        "the real one counts them as changes, because they truncate its times in managedFields, \
         and reinvokes earlier webhooks",
    ),
    (
        "bodies nested deeper than 100 levels",
        "400 where the real one reads 10,000: what is stored must be readable by clients that stop at 127",
    ),
    (
        "very large requests",
        "some are rejected, and long lists of errors are cut: see [the limits](../reference/request-limits.md)",
    ),
    (
        "numbers too large for a float, in fields that are not known",
        "400 where the real one ignores the field",
    ),
    (
        "a number of the wrong form for its field",
        "the message shows it as it was understood: `1000.0` for `1e3`",
    ),
    (
        "YAML that only one of YAML 1.1 and 1.2 reads",
        "read as 1.2: `{a:}`, `\"\\/\"`, `%YAML 1.2`; plain scalars have the types of 1.1, as there",
    ),
    ("rare YAML errors", "also refused, but with another message"),
    (
        "keys that come twice by a YAML merge",
        "the last one wins in both, but ours gives no warning",
    ),
    (
        "`autoscaling/v1` as a Table",
        "metrics that stand in its annotation are not shown; `v2` shows them",
    ),
    (
        "a whole template, security context, claim or policy that a message quotes",
        "by the names of its fields in JSON, where the real one writes its internal form; small values have that form in ours too",
    ),
    (
        "what changed in a PersistentVolumeClaim",
        "refused alike; the message does not show the difference of the internal forms",
    ),
    ("volume sources of single vendors", "recognized, but their fields are not validated"),
    (
        "an empty text, map or list where an absent one means the same to Go",
        "treated as absent, except in messages and where it changes the generation",
    ),
    (
        "webhooks and policies in files (`staticManifestsDir`)",
        "not read; the server warns of it at the start",
    ),
    ("a policy's apply configuration for a Scale", "applied, where the real one finds no schema"),
    ("KMS v1", "refused at the start, as there unless a feature gate is set"),
    (
        "an object that cannot be decrypted or decoded",
        "[lists go on without it](../reference/stored-objects.md#unreadable-objects), and deleting \
         it needs `ignoreStoreReadErrorWithClusterBreakingPotential` only if it cannot be \
         decrypted",
    ),
    (
        "what a failure leaves of a Service",
        "its address is freed within 90 s, and its node port within 90 s of the last change of any node port",
    ),
    (
        "the order of admission policies",
        "by the names of policies, then of bindings, where the real one has none",
    ),
    (
        "a request whose time is up while a conversion webhook hangs",
        "504 with a whole Status in JSON; the real one sends it as text, without kind and version",
    ),
    ("an apply that changes the scale of a custom object", "done, where the real one answers 500"),
    (
        "calls of a conversion webhook",
        "up to 1 MiB of objects in one call, where the real one sends each alone; answers over 16 MiB are refused; no metrics count them",
    ),
    (
        "custom resources in protobuf",
        "a body is refused with 400, where the real one breaks the connection",
    ),
    (
        "APIServices without a Service",
        "they change neither what discovery lists nor its order; those of built-in groups come back when deleted, and `batch/v1beta1` has none",
    ),
    (
        "requests for extension servers",
        "sent over HTTP/1.1; they give their seat back, and 400 may wait for one server; the core group and `apiregistration.k8s.io` are never passed on",
    ),
    (
        "WebSocket to kubelets before 1.36",
        "the protocols of kubectl 1.30 and later are not translated into SPDY; kubectl falls back to SPDY by itself",
    ),
    (
        "proxies of pods, services and nodes",
        "HTML is rewritten as it passes and sent unpacked, and stays as it is when packed with deflate; an upgraded connection keeps its query, except to a kubelet",
    ),
    (
        "refusals of exec, attach and portforward",
        "a missing right to `create` is named in full; an invalid port is `invalid port`",
    ),
    (
        "OpenAPI of extension servers",
        "v3 is not made for a server that has only v2; of two v2 definitions with one name the first stays, where the real one renames the second",
    ),
    (
        "seats of priority levels",
        "lent anew each second, not each ten; a watch takes one until it is open, a write one whatever its watchers; `Retry-After` is always 1; `/debug/api_priority_and_fairness` is missing",
    ),
    (
        "a changed mandatory FlowSchema or priority level",
        "refused alike; the message quotes the spec by its names in JSON",
    ),
    (
        "a PodCertificateRequest for a key of the curve P-521",
        "refused: the cryptographic library does not have the curve",
    ),
    (
        "a role or binding that grants very many permissions which its author lacks",
        "the 403 lists the first few thousand; rules that take more than 20 million lookups to compare are rejected unless the author may `escalate` or `bind`",
    ),
    (
        "admission plugins that are off by default",
        "only NodeRestriction exists; enabling another one causes a warning at the start",
    ),
    (
        "`limitedResources` in the configuration of ResourceQuota",
        "not enforced; the server warns of it at the start",
    ),
    (
        "permission checks on roles, bindings and signers",
        "run before each round of mutating webhooks, where kube-apiserver runs them after the last",
    ),
    (
        "a ResourceClaim that is both invalid and not permitted",
        "the 422 lists only the invalid fields; the names and conditions inside an allocation or a device's status are not validated",
    ),
    (
        "`pods/resize`",
        "changes to pod-level `spec.resources` and to the list of containers are ignored; a kubelet that cannot resize is not detected",
    ),
    (
        "the status of a pod",
        "a terminated container may become running again; `hostIPs` and the details of container statuses are not validated",
    ),
    (
        "a key in both `matchLabelKeys` and its label selector",
        "accepted, where kube-apiserver rejects it",
    ),
    (
        "a creation just after its namespace was deleted",
        "may still succeed until the server's cache has the deletion, where kube-apiserver reads the store",
    ),
    (
        "who may do what",
        "compared only by the table in `guards.txt`; of the authorizers, webhooks are refused at the start",
    ),
    (
        "roles of clusters that began before Kubernetes 1.14",
        "not split at startup; other default roles are restored in both",
    ),
];

/// The page of this table, of [`super::mask::MASKS`] and of what is served, as Markdown.
///
/// *Errors*: a file of this crate does not parse.
pub fn page() -> anyhow::Result<String> {
    let mut page = String::from(include_str!("page.md"));
    page += "| what | why |\n|---|---|\n";
    for (what, why) in super::mask::MASKS {
        page += &format!("| {what} | {why} |\n");
    }
    page += "\n## Answered another way\n\n";
    page += "| asked | where | real and ours | why |\n|---|---|---|---|\n";
    let escaped = |text: &str| text.replace('|', "and").replace('*', "…");
    for row in ACCEPTED {
        let values =
            row.values.map_or_else(|| "any".to_owned(), |values| format!("`{}`", escaped(values)));
        let (asked, place) = (escaped(row.asked), escaped(row.place));
        page += &format!("| `{asked}` | `{place}` | {values} | {} |\n", row.reason);
    }
    page += "\n## Printed another way by kubectl\n\n| line | why |\n|---|---|\n";
    for (line, why) in crate::kubectl::ACCEPTED {
        page += &format!("| `{}` | {why} |\n", escaped(line));
    }
    page += "\n## Known, and not asked in the comparison\n\n| what | how |\n|---|---|\n";
    for (what, how) in NOT_ASKED {
        page += &format!("| {what} | {how} |\n");
    }
    page += "\n";
    page += &crate::controllers::accepted::section();
    page += &crate::served::section()?;
    Ok(page)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_page_of_differences_is_what_the_tables_say() {
        let page = include_str!("../../../../docs/compatibility/kubernetes.md");
        let again = "run `engram-kubernetes page > docs/compatibility/kubernetes.md`";
        let written = super::page().expect("the files of this crate parse");
        assert!(page == written, "docs/compatibility/kubernetes.md is out of date: {again}");
    }
}
