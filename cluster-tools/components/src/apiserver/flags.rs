//! The table of kube-apiserver's flags, and how Engram treats each of them.

use super::access_flags::ACCESS_FLAGS;
use super::admission_flags::ADMISSION_FLAGS;
use super::audit_flags::AUDIT_FLAGS;
use super::front_proxy_flags::FRONT_PROXY_FLAGS;
use super::kubelet_flags::KUBELET_FLAGS;
use super::oidc_flags::OIDC_FLAGS;
use super::token_flags::TOKEN_FLAGS;
use super::unenforced::UNENFORCED_FLAGS;
use crate::flags::{Flag, ignored, supported};

const AUDIT_BUFFER_BOUNDED: &str =
    "the buffer of pending audit events is limited by their total size";
const AUDIT_IN_TURN: &str = "one batch of audit events is written at a time";
const AUDIT_LIMIT: &str = "an audit event always omits a response of over 8 MiB";
const NO_SUCH_SETTING: &str = "Engram has no such setting";
const METRICS: &str = "metrics cannot be filtered";

/// The kube-apiserver flags that Engram supports.
pub(crate) const HONOURED: &[Flag] = &[
    supported("etcd-servers", "the store: http(s)://host:port or unix://path, separated by commas"),
    supported(
        "etcd-servers-overrides",
        "other stores for built-in resources: group/resource#URL;URL, separated by commas",
    ),
    supported("etcd-cafile", "the CAs that verify the store's certificate (the system's CAs)"),
    supported(
        "etcd-certfile",
        "the client certificate presented to the store; reloaded for each connection",
    ),
    supported("etcd-keyfile", "the matching key"),
    supported("etcd-prefix", "the prefix of all keys in the store (/registry)"),
    supported("etcd-compaction-interval", "how often history is compacted (5m0s); 0 for never"),
    supported("bind-address", "the address to listen on (0.0.0.0)"),
    supported("secure-port", "the port to listen on (6443)"),
    supported(
        "advertise-address",
        "the address at which clients reach this server; added to its certificate",
    ),
    supported("advertise-port", "the port at which clients reach this server, as in k3s"),
    supported(
        "external-hostname",
        "a host name at which clients reach this server; added to its certificate",
    ),
    supported(
        "cert-dir",
        "the directory for generated certificates, keys and kubeconfigs \
         (engram-apiserver)",
    ),
    supported("tls-cert-file", "the serving certificate to use"),
    supported("tls-private-key-file", "the matching key"),
    supported(
        "tls-sni-cert-key",
        "CERT,KEY or CERT,KEY:NAME,NAME: a serving certificate for certain DNS names, but not \
         for IP addresses; may be repeated",
    ),
    supported(
        "egress-selector-config-file",
        "HTTPConnect proxies for calls to nodes, pods and webhooks; GRPC makes the startup fail",
    ),
    supported(
        "client-ca-file",
        "the CAs that verify client certificates; with --tls-cert-file, no other CA is trusted",
    ),
    supported("token-auth-file", "bearer tokens: token,user,uid,\"group1,group2\""),
    supported(
        "service-cluster-ip-range",
        "the range of Service addresses (10.0.0.0/24), or an IPv4 and an IPv6 range",
    ),
    supported("service-node-port-range", "the range of node ports (30000-32767)"),
    supported(
        "endpoint-reconciler-type",
        "lease (default), or none to leave the endpoints of the Service kubernetes alone",
    ),
    supported("event-ttl", "how long an Event is kept after its last write (1h0m0s); 0 for ever"),
    supported("request-timeout", "the timeout of requests other than watches and streams (1m0s)"),
    supported(
        "goaway-chance",
        "the share of HTTP/2 requests, up to 0.02, after which the client must reconnect (0)",
    ),
    supported("allow-privileged", "whether containers may be privileged (true)").switch(),
    supported(
        "enable-priority-and-fairness",
        "whether priority levels share the sum of the next two limits, with queues (true)",
    )
    .switch(),
    supported("max-requests-inflight", "the limit on concurrent reads (400)"),
    supported("max-mutating-requests-inflight", "the limit on concurrent writes (200)"),
    supported(
        "max-connections",
        "the limit on open connections (100000, or what the file limit allows)",
    ),
    supported(
        "runtime-config",
        "built-in APIs to disable, such as batch/v1=false; none can be added",
    ),
    supported("history-url", "the store's backup archive, from which the cluster's past is served"),
    supported("history-key-file", "the file with the private key of that archive"),
    supported("simulated-metrics", "whether metrics.k8s.io is served, for simulated nodes")
        .switch(),
    supported(
        "anonymous-auth",
        "whether requests without a credential are accepted as anonymous (true)",
    )
    .switch(),
    supported(
        "authorization-mode",
        "the authorizers, in the order given: Node, RBAC, ABAC, Webhook, AlwaysDeny, \
         AlwaysAllow (default)",
    ),
    supported(
        "authorization-policy-file",
        "the policies for ABAC mode, one JSON object per line; read at startup",
    ),
    supported(
        "tls-curve-preferences",
        "the allowed key exchanges, by number: 23, 24, 29, 4588 (all)",
    ),
    supported("tls-min-version", "the minimum TLS version: VersionTLS12 (default) or VersionTLS13"),
    supported(
        "tls-cipher-suites",
        "TLS 1.2 cipher suites; only the listed suites with forward secrecy and authenticated \
         encryption are offered",
    ),
    supported(
        "encryption-provider-config",
        "the resources to encrypt, with their keys and providers: aesgcm, aescbc, secretbox, kms",
    ),
    supported(
        "encryption-provider-config-automatic-reload",
        "whether the encryption configuration is reloaded when it changes (false)",
    )
    .switch(),
    supported(
        "shutdown-delay-duration",
        "how long the server keeps serving after SIGTERM, while /readyz fails (0s)",
    ),
    supported(
        "shutdown-send-retry-after",
        "whether new requests then get 429 until the running requests have finished (false)",
    )
    .switch(),
    supported(
        "shutdown-watch-termination-grace-period",
        "the longest time over which the ends of watches are spread at shutdown (0s)",
    ),
    supported("logging-format", "text or json"),
    supported("v", "the log verbosity; 4 or higher enables debug messages"),
    supported("version", "prints the version of Kubernetes and exits").switch(),
];

/// Flags that are accepted with a warning and have no effect.
pub(crate) const IGNORED: &[Flag] = &[
    ignored("enable-aggregator-routing", "requests always go to an endpoint of a Service").switch(),
    ignored("allow-metric-labels", METRICS),
    ignored("allow-metric-labels-manifest", METRICS),
    ignored("disabled-metrics", METRICS),
    ignored("show-hidden-metrics-for-version", METRICS),
    ignored("strict-transport-security-directives", "the header is not sent"),
    ignored("audit-log-batch-buffer-size", AUDIT_BUFFER_BOUNDED),
    ignored("audit-log-batch-max-size", AUDIT_BUFFER_BOUNDED),
    ignored("audit-log-batch-max-wait", AUDIT_BUFFER_BOUNDED),
    ignored("audit-webhook-batch-buffer-size", AUDIT_BUFFER_BOUNDED),
    ignored("audit-log-batch-throttle-burst", AUDIT_IN_TURN),
    ignored("audit-log-batch-throttle-enable", AUDIT_IN_TURN).switch(),
    ignored("audit-log-batch-throttle-qps", AUDIT_IN_TURN),
    ignored("audit-log-truncate-enabled", AUDIT_LIMIT).switch(),
    ignored("audit-log-truncate-max-batch-size", AUDIT_LIMIT),
    ignored("audit-log-truncate-max-event-size", AUDIT_LIMIT),
    ignored("audit-webhook-batch-throttle-burst", AUDIT_IN_TURN),
    ignored("audit-webhook-batch-throttle-enable", AUDIT_IN_TURN).switch(),
    ignored("audit-webhook-batch-throttle-qps", AUDIT_IN_TURN),
    ignored("audit-webhook-truncate-enabled", AUDIT_LIMIT).switch(),
    ignored("audit-webhook-truncate-max-batch-size", AUDIT_LIMIT),
    ignored("audit-webhook-truncate-max-event-size", AUDIT_LIMIT),
    ignored("audit-webhook-batch-initial-backoff", "use --audit-webhook-initial-backoff"),
    ignored("apiserver-count", "the servers are counted by their leases"),
    ignored("contention-profiling", NO_SUCH_SETTING).switch(),
    ignored("coordinated-leadership-lease-duration", NO_SUCH_SETTING),
    ignored("coordinated-leadership-renew-deadline", NO_SUCH_SETTING),
    ignored("coordinated-leadership-retry-period", NO_SUCH_SETTING),
    ignored("cors-allowed-origins", NO_SUCH_SETTING),
    ignored("debug-socket-path", NO_SUCH_SETTING),
    ignored("default-watch-cache-size", NO_SUCH_SETTING),
    ignored("delete-collection-workers", NO_SUCH_SETTING),
    ignored("disable-http2-serving", NO_SUCH_SETTING).switch(),
    ignored("emulation-forward-compatible", NO_SUCH_SETTING).switch(),
    ignored("enable-garbage-collector", NO_SUCH_SETTING).switch(),
    ignored("enable-logs-handler", NO_SUCH_SETTING).switch(),
    ignored("etcd-count-metric-poll-period", NO_SUCH_SETTING),
    ignored("etcd-db-metric-poll-interval", NO_SUCH_SETTING),
    ignored("etcd-healthcheck-timeout", NO_SUCH_SETTING),
    ignored("etcd-readycheck-timeout", NO_SUCH_SETTING),
    ignored("http2-max-streams-per-connection", NO_SUCH_SETTING),
    ignored("kubernetes-service-node-port", NO_SUCH_SETTING),
    ignored("kubelet-port", "each Node reports the port of its kubelet"),
    ignored("kubelet-read-only-port", NO_SUCH_SETTING),
    ignored("lease-reuse-duration-seconds", NO_SUCH_SETTING),
    ignored("livez-grace-period", NO_SUCH_SETTING),
    ignored("log-flush-frequency", NO_SUCH_SETTING),
    ignored("log-json-info-buffer-size", NO_SUCH_SETTING),
    ignored("log-json-split-stream", NO_SUCH_SETTING).switch(),
    ignored("log-text-info-buffer-size", NO_SUCH_SETTING),
    ignored("log-text-split-stream", NO_SUCH_SETTING).switch(),
    ignored("max-connection-bytes-per-sec", NO_SUCH_SETTING),
    ignored("min-compatibility-version", NO_SUCH_SETTING),
    ignored("min-request-timeout", NO_SUCH_SETTING),
    ignored("peer-advertise-ip", NO_SUCH_SETTING),
    ignored("peer-advertise-port", NO_SUCH_SETTING),
    ignored("peer-ca-file", NO_SUCH_SETTING),
    ignored("permit-address-sharing", NO_SUCH_SETTING).switch(),
    ignored("permit-port-sharing", NO_SUCH_SETTING).switch(),
    ignored("profiling", NO_SUCH_SETTING).switch(),
    ignored("runtime-config-emulation-forward-compatible", NO_SUCH_SETTING).switch(),
    ignored("storage-backend", NO_SUCH_SETTING),
    ignored("storage-initialization-timeout", NO_SUCH_SETTING),
    ignored("storage-media-type", "objects are stored as JSON, which kube-apiserver reads too"),
    ignored("tracing-config-file", NO_SUCH_SETTING),
    ignored("vmodule", NO_SUCH_SETTING),
    ignored("watch-cache", "the watch cache is always on").switch(),
    ignored("watch-cache-sizes", NO_SUCH_SETTING),
];

/// All flag tables of `engram apiserver`.
pub const TABLES: [&[Flag]; 10] = [
    HONOURED,
    ADMISSION_FLAGS,
    TOKEN_FLAGS,
    OIDC_FLAGS,
    ACCESS_FLAGS,
    AUDIT_FLAGS,
    FRONT_PROXY_FLAGS,
    KUBELET_FLAGS,
    UNENFORCED_FLAGS,
    IGNORED,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_flag_appears_only_once_in_the_tables() {
        let mut names: Vec<&str> = TABLES.iter().flat_map(|t| t.iter()).map(|f| f.name).collect();
        let all = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), all);
    }
}
