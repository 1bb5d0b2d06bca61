//! The flags of kube-controller-manager and kube-scheduler that have no effect in Engram.
//!
//! Invariant: each of these flags causes a warning, and none of them stops the start.

use crate::flags::{Flag, ignored};

const ATTACHMENTS: &str = "VolumeAttachments are watched, and not polled";
const CLOUD: &str = "the cloud's controllers run in cloud-controller-manager";
const FIXED_FEATURES: &str =
    concat!("Engram has the default features of Kubernetes 1.", values::kubernetes_minor!());
const HTTP_1: &str = "the port serves only HTTP/1.1";
const LEGACY_SIGNER: &str = "the API rejects new requests for this signer";
const NO_CACHE: &str = "every request is reviewed";
const NO_PROFILES: &str = "no profiles are served";
const NO_SUCH_SETTING: &str = "Engram has no such setting";
const FIXED_METRICS: &str = "the metrics cannot be configured";
const RECYCLER: &str = "the recycler pod is built in";
const TOKENS_ONLY: &str = "metrics are served only to holders of bearer tokens";
const FIXED_LOG: &str = "the log is written to standard error";

/// The ignored flags that both programs have.
pub(crate) const IGNORED_BY_BOTH: &[Flag] = &[
    ignored("allow-metric-labels", FIXED_METRICS),
    ignored("allow-metric-labels-manifest", FIXED_METRICS),
    ignored("authentication-skip-lookup", TOKENS_ONLY).switch(),
    ignored("authentication-token-webhook-cache-ttl", NO_CACHE),
    ignored("authentication-tolerate-lookup-failure", TOKENS_ONLY).switch(),
    ignored("authorization-webhook-cache-authorized-ttl", NO_CACHE),
    ignored("authorization-webhook-cache-unauthorized-ttl", NO_CACHE),
    ignored("cert-dir", "the self-signed certificate is kept in memory"),
    ignored("client-ca-file", TOKENS_ONLY),
    ignored("contention-profiling", NO_PROFILES).switch(),
    ignored("disable-http2-serving", HTTP_1).switch(),
    ignored("disabled-metrics", FIXED_METRICS),
    ignored("emulated-version", FIXED_FEATURES),
    ignored("http2-max-streams-per-connection", HTTP_1),
    ignored("kube-api-content-type", "requests are sent as JSON"),
    ignored("log-flush-frequency", FIXED_LOG),
    ignored("log-json-info-buffer-size", FIXED_LOG),
    ignored("log-json-split-stream", FIXED_LOG).switch(),
    ignored("log-text-info-buffer-size", FIXED_LOG),
    ignored("log-text-split-stream", FIXED_LOG).switch(),
    ignored("min-compatibility-version", FIXED_FEATURES),
    ignored("permit-address-sharing", NO_SUCH_SETTING).switch(),
    ignored("permit-port-sharing", NO_SUCH_SETTING).switch(),
    ignored("profiling", NO_PROFILES).switch(),
    ignored("requestheader-allowed-names", TOKENS_ONLY),
    ignored("requestheader-client-ca-file", TOKENS_ONLY),
    ignored("requestheader-extra-headers-prefix", TOKENS_ONLY),
    ignored("requestheader-group-headers", TOKENS_ONLY),
    ignored("requestheader-uid-headers", TOKENS_ONLY),
    ignored("requestheader-username-headers", TOKENS_ONLY),
    ignored("show-hidden-metrics-for-version", FIXED_METRICS),
    ignored("tls-sni-cert-key", "the port has only one certificate"),
    ignored("vmodule", NO_SUCH_SETTING),
];

/// The ignored flags that only kube-controller-manager has.
pub(crate) const IGNORED_BY_CONTROLLERS: &[Flag] = &[
    ignored("allow-untagged-cloud", CLOUD).switch(),
    ignored("attach-detach-reconcile-sync-period", ATTACHMENTS),
    ignored("cloud-config", CLOUD),
    ignored("cluster-name", CLOUD),
    ignored("cluster-signing-legacy-unknown-cert-file", LEGACY_SIGNER),
    ignored("cluster-signing-legacy-unknown-key-file", LEGACY_SIGNER),
    ignored(
        "concurrent-validating-admission-policy-status-syncs",
        "this controller has one worker",
    ),
    ignored("configure-cloud-routes", CLOUD).switch(),
    ignored("disable-attach-detach-reconcile-sync", ATTACHMENTS).switch(),
    ignored("enable-hostpath-provisioner", "hostPath volumes are not provisioned").switch(),
    ignored("enable-leader-migration", CLOUD).switch(),
    ignored("external-cloud-volume-plugin", CLOUD),
    ignored("flex-volume-plugin-dir", "FlexVolumes are neither attached nor expanded"),
    ignored("leader-migration-config", CLOUD),
    ignored("min-resync-period", "the controllers do not replay their caches periodically"),
    ignored("namespace-sync-period", "a terminating namespace is checked at least every 15s"),
    ignored("node-sync-period", CLOUD),
    ignored("pv-recycler-pod-template-filepath-hostpath", RECYCLER),
    ignored("pv-recycler-pod-template-filepath-nfs", RECYCLER),
    ignored("route-reconciliation-period", CLOUD),
];
