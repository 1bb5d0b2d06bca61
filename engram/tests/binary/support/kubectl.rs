//! Runs kubectl. Mark the tests that do so with `#[ignore = "needs kubectl"]`.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::{Backoff, TIMEOUT, command, run_combined};

/// A wrapper that runs kubectl with a specific kubeconfig.
pub(crate) struct Kubectl {
    kubeconfig: PathBuf,
}

impl Kubectl {
    pub(crate) fn new(kubeconfig: &Path) -> Self {
        Kubectl { kubeconfig: kubeconfig.to_owned() }
    }

    /// Returns a kubectl for the same server as a different user. `user` is the user section of a
    /// kubeconfig.
    pub(crate) fn as_user(&self, port: u16, name: &str, user: &str) -> Self {
        let kubeconfig = self.kubeconfig.with_file_name(name);
        let text = format!(
            "{{clusters: [{{name: c, cluster: {{server: 'https://127.0.0.1:{port}', \
             insecure-skip-tls-verify: true}}}}], users: [{{name: u, user: {user}}}], \
             contexts: [{{name: x, context: {{cluster: c, user: u}}}}], current-context: x}}"
        );
        std::fs::write(&kubeconfig, text).expect("written");
        Kubectl { kubeconfig }
    }

    /// Applies a manifest.
    pub(crate) async fn apply(&self, manifest: &str) -> (i32, String) {
        let file = self.kubeconfig.with_file_name("manifest.yaml");
        std::fs::write(&file, format!("---\n{manifest}")).expect("written");
        self.run(&format!("apply -f {}", file.display())).await
    }

    /// Runs a kubectl command line, and returns its exit code and combined output.
    pub(crate) async fn run(&self, line: &str) -> (i32, String) {
        let args = Vec::from_iter(line.split_whitespace());
        let mut kubectl = command(&rig::kubectl(), &args);
        kubectl.args(args.contains(&"wait").then(|| format!("--timeout={TIMEOUT:?}")));
        kubectl.env("KUBECONFIG", &self.kubeconfig);
        kubectl.env("HOME", self.kubeconfig.parent().expect("in a folder"));
        // Collecting garbage is a large part of the work of such a short process.
        run_combined(kubectl.env("GOGC", "off")).await
    }

    /// Runs a kubectl command line, asserts that it succeeds, and returns its output.
    pub(crate) async fn ok(&self, line: &str) -> String {
        let (code, text) = self.run(line).await;
        assert_eq!(code, 0, "kubectl {line}:\n{text}");
        text
    }

    /// Repeats a kubectl command line until its output contains `wanted`.
    pub(crate) async fn until(&self, line: &str, wanted: &str) {
        self.until_matches(line, wanted, |text| text.contains(wanted)).await;
    }

    /// Returns a token of the default account, once its controller has created the account.
    pub(crate) async fn default_token(&self) -> String {
        self.until("get serviceaccounts -o name", "serviceaccount/default").await;
        self.ok("create token default").await
    }

    /// Waits until a JSONPath expression has exactly this value for an object.
    pub(crate) async fn until_field(&self, object: &str, path: &str, value: &str) {
        self.until(&format!("get {object} -o jsonpath=<{{{path}}}>"), &format!("<{value}>")).await;
    }

    /// Repeats a kubectl command line until its output satisfies a predicate.
    pub(crate) async fn until_matches(
        &self,
        line: &str,
        wanted: &str,
        predicate: impl Fn(&str) -> bool,
    ) {
        let mut backoff = Backoff::start();
        loop {
            let (_, text) = self.run(line).await;
            if predicate(&text) {
                return;
            }
            backoff.pause(&format!("kubectl {line} has no {wanted:?}:\n{text}")).await;
        }
    }
}

/// Applies a manifest, and asserts that this succeeds.
pub(crate) async fn apply(kubectl: &Kubectl, manifest: &str) {
    let (code, text) = kubectl.apply(manifest).await;
    assert_eq!(code, 0, "{text}");
}

/// Returns a kubeconfig with one cluster and one user.
pub(crate) fn format_kubeconfig(cluster: &Value, user: &Value) -> String {
    let kubeconfig = json!({
        "current-context": "x",
        "clusters": [{"name": "c", "cluster": cluster}], "users": [{"name": "u", "user": user}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
    });
    kubeconfig.to_string()
}
