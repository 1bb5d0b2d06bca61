//! The table of kube-apiserver's flags, and how Engram treats each of them.

use super::admission_flags::ADMISSION_FLAGS;
use super::audit_flags::AUDIT_FLAGS;
use super::front_proxy_flags::FRONT_PROXY_FLAGS;
use super::kubelet_flags::KUBELET_FLAGS;
use super::token_flags::TOKEN_FLAGS;
use crate::component::flags::{Flag, ignored, not_enforced, refused, works};

const LATER_AUTH: &str = "this authentication method is not supported";
const AUDIT_ROOM: &str = "the buffer of pending audit events is limited by their total size";
const NOT_HERE: &str = "Engram has no such setting";
const ADMISSION: &str = "pods tolerate lost nodes for five minutes";
const METRICS: &str = "metrics cannot be filtered";
const SIGNED_HERE: &str = "tokens are signed with a key from a file";
const NO_WEBHOOK: &str = "webhooks are not supported: use RBAC";
const NO_MORE_CHECKS: &str = "no admission plugins are added to the default set";
const NO_AUDIT: &str = "requests are recorded in a file, not sent to a server";

/// The kube-apiserver flags that Engram supports.
pub(crate) const HONOURED: &[Flag] = &[
    works("etcd-servers", "the store: http(s)://host:port or unix://path, separated by commas"),
    works("etcd-cafile", "the CAs that verify the store's certificate (the system's CAs)"),
    works("etcd-certfile", "the client certificate presented to the store; reloaded for each connection"),
    works("etcd-keyfile", "the matching key"),
    works("etcd-prefix", "the prefix of all keys in the store (/registry)"),
    works("etcd-compaction-interval", "how often history is compacted (5m0s); 0 for never"),
    works("bind-address", "the address to listen on (0.0.0.0)"),
    works("secure-port", "the port to listen on (6443)"),
    works("advertise-address", "the address at which clients reach this server; added to its certificate"),
    works("external-hostname", "a host name at which clients reach this server; added to its certificate"),
    works(
        "cert-dir",
        "the directory for generated certificates, keys and kubeconfigs \
         (engram-apiserver)",
    ),
    works("tls-cert-file", "the serving certificate to use"),
    works("tls-private-key-file", "the matching key"),
    works(
        "client-ca-file",
        "the CAs that verify client certificates; with --tls-cert-file, no other CA is trusted",
    ),
    works("token-auth-file", "bearer tokens: token,user,uid,\"group1,group2\""),
    works(
        "service-cluster-ip-range",
        "the IPv4 range of Services (10.0.0.0/24). IPv6 is not supported: a second range is \
         ignored with a warning, and startup fails if the first range is IPv6",
    ),
    works(
        "enable-priority-and-fairness",
        "whether priority levels share the sum of the next two limits, with queues (true)",
    )
    .switch(),
    works("max-requests-inflight", "the limit on concurrent reads (400)"),
    works("max-mutating-requests-inflight", "the limit on concurrent writes (200)"),
    works(
        "max-connections",
        "the limit on open connections (100000, or what the file limit allows)",
    ),
    works(
        "runtime-config",
        "built-in APIs to disable, such as batch/v1=false; none can be added",
    ),
    works("simulated-metrics", "whether metrics.k8s.io is served, for simulated nodes").switch(),
    works(
        "anonymous-auth",
        "whether requests without a credential are accepted as anonymous (true)",
    )
    .switch(),
    works(
        "authorization-mode",
        "the authorizers, in the order given: Node, RBAC, ABAC, AlwaysDeny, AlwaysAllow (default)",
    ),
    works(
        "authorization-policy-file",
        "the policies for ABAC mode, one JSON object per line; read at startup",
    ),
    works("tls-min-version", "the minimum TLS version: VersionTLS12 (default) or VersionTLS13"),
    works(
        "tls-cipher-suites",
        "TLS 1.2 cipher suites; only the listed suites with forward secrecy and authenticated \
         encryption are offered",
    ),
    works(
        "encryption-provider-config",
        "the resources to encrypt, with their keys and providers: aesgcm, aescbc, secretbox, kms",
    ),
    works(
        "encryption-provider-config-automatic-reload",
        "whether the encryption configuration is reloaded when it changes (false)",
    )
    .switch(),
    works("logging-format", "text or json"),
    works("v", "the log verbosity; 4 or higher enables debug messages"),
];

/// Flags that are accepted with a warning, although the protection that they promise is not
/// enforced.
pub(crate) const NOT_ENFORCED: &[Flag] = &[
    not_enforced("allow-privileged", "true", "privileged containers are always allowed").switch(),
    not_enforced("admission-control", "", NO_MORE_CHECKS),
    not_enforced("audit-webhook-config-file", "", NO_AUDIT),
    not_enforced("feature-gates", "", "feature gates are not applied; all APIs and fields stay available"),
    not_enforced("strict-transport-security-directives", "", "the header is not sent"),
];

/// Flags that are rejected, because it would be unsafe to ignore them.
pub(crate) const REFUSED: &[Flag] = &[
    refused("etcd-servers-overrides", "all resources live in one store"),
    refused("authentication-config", LATER_AUTH),
    refused("authentication-token-webhook-config-file", LATER_AUTH),
    refused("oidc-ca-file", LATER_AUTH),
    refused("oidc-client-id", LATER_AUTH),
    refused("oidc-groups-claim", LATER_AUTH),
    refused("oidc-groups-prefix", LATER_AUTH),
    refused("oidc-issuer-url", LATER_AUTH),
    refused("oidc-required-claim", LATER_AUTH),
    refused("oidc-signing-algs", LATER_AUTH),
    refused("oidc-username-claim", LATER_AUTH),
    refused("oidc-username-prefix", LATER_AUTH),
    refused("authorization-config", "select authorizers with --authorization-mode"),
    refused("authorization-webhook-config-file", NO_WEBHOOK),
    refused("egress-selector-config-file", "kubelets, pods and webhooks are reached directly"),
    refused("tls-sni-cert-key", "all clients get the same serving certificate"),
];

/// Flags that are accepted with a warning and have no effect.
pub(crate) const IGNORED: &[Flag] = &[
    ignored("default-not-ready-toleration-seconds", ADMISSION),
    ignored("default-unreachable-toleration-seconds", ADMISSION),
    ignored("enable-aggregator-routing", "requests always go to an endpoint of a Service").switch(),
    ignored("allow-metric-labels", METRICS),
    ignored("allow-metric-labels-manifest", METRICS),
    ignored("disabled-metrics", METRICS),
    ignored("show-hidden-metrics-for-version", METRICS),
    ignored("service-account-signing-endpoint", SIGNED_HERE),
    ignored("authentication-token-webhook-cache-ttl", LATER_AUTH),
    ignored("authentication-token-webhook-version", LATER_AUTH),
    ignored("authorization-webhook-cache-authorized-ttl", NO_WEBHOOK),
    ignored("authorization-webhook-cache-unauthorized-ttl", NO_WEBHOOK),
    ignored("authorization-webhook-version", NO_WEBHOOK),
    ignored("audit-log-batch-buffer-size", AUDIT_ROOM),
    ignored("audit-log-batch-max-size", AUDIT_ROOM),
    ignored("audit-log-batch-max-wait", AUDIT_ROOM),
    ignored("contention-profiling", NOT_HERE).switch(),
    ignored("coordinated-leadership-lease-duration", NOT_HERE),
    ignored("cors-allowed-origins", NOT_HERE),
    ignored("delete-collection-workers", NOT_HERE),
    ignored("disable-http2-serving", NOT_HERE).switch(),
    ignored("emulated-version", NOT_HERE),
    ignored("enable-garbage-collector", NOT_HERE).switch(),
    ignored("enable-logs-handler", NOT_HERE).switch(),
    ignored("endpoint-reconciler-type", NOT_HERE),
    ignored("etcd-count-metric-poll-period", NOT_HERE),
    ignored("etcd-db-metric-poll-interval", NOT_HERE),
    ignored("etcd-healthcheck-timeout", NOT_HERE),
    ignored("etcd-readycheck-timeout", NOT_HERE),
    ignored("event-ttl", "events live for an hour"),
    ignored("goaway-chance", NOT_HERE),
    ignored("http2-max-streams-per-connection", NOT_HERE),
    ignored("kubernetes-service-node-port", NOT_HERE),
    ignored("lease-reuse-duration-seconds", NOT_HERE),
    ignored("livez-grace-period", NOT_HERE),
    ignored("log-flush-frequency", NOT_HERE),
    ignored("min-compatibility-version", NOT_HERE),
    ignored("min-request-timeout", NOT_HERE),
    ignored("permit-address-sharing", NOT_HERE).switch(),
    ignored("permit-port-sharing", NOT_HERE).switch(),
    ignored("profiling", NOT_HERE).switch(),
    ignored("request-timeout", "requests time out after a minute"),
    ignored("service-node-port-range", "the range is always 30000-32767"),
    ignored("shutdown-delay-duration", NOT_HERE),
    ignored("shutdown-send-retry-after", NOT_HERE).switch(),
    ignored("shutdown-watch-termination-grace-period", NOT_HERE),
    ignored("storage-backend", NOT_HERE),
    ignored("storage-initialization-timeout", NOT_HERE),
    ignored("storage-media-type", "objects are stored as JSON, which kube-apiserver reads too"),
    ignored("tls-curve-preferences", NOT_HERE),
    ignored("tracing-config-file", NOT_HERE),
    ignored("vmodule", NOT_HERE),
    ignored("watch-cache", "the watch cache is always on").switch(),
    ignored("watch-cache-sizes", NOT_HERE),
];

/// All flag tables of `engram apiserver`.
pub(crate) const TABLES: [&[Flag]; 9] = [
    HONOURED,
    ADMISSION_FLAGS,
    TOKEN_FLAGS,
    AUDIT_FLAGS,
    FRONT_PROXY_FLAGS,
    KUBELET_FLAGS,
    NOT_ENFORCED,
    REFUSED,
    IGNORED,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_stands_in_the_table_once() {
        let mut names: Vec<&str> = TABLES.iter().flat_map(|t| t.iter()).map(|f| f.name).collect();
        let all = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), all);
    }
}
