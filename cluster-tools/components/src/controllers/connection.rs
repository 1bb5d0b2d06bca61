//! Finds the API server as client-go does: from a kubeconfig, `--master` or the environment of a
//! pod, and through the proxy that the environment names.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, bail};
use apiserver::rest::InProcessService;
use controller_runtime::Client;
use controller_runtime::connect::{self, AnonymousClient, InProcessServer};
use controllers::network::ip_range::IpRange;
use credentials::reload::ExpirySource;
use hyper::Uri;
use serde_json::{Value, json};

use super::read_file;
use crate::flags::GivenFlags;

/// The folder in which a pod finds the credentials of its ServiceAccount.
const ACCOUNT_FOLDER: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The address of the API server and the credentials for it.
#[derive(Debug, Clone)]
pub struct ApiServerConnection {
    /// The file from which the kubeconfig was read, if any.
    path: Option<PathBuf>,
    kubeconfig: String,
    master: Option<String>,
}

impl ApiServerConnection {
    /// Reads the flags and the kubeconfig. *Errors*: a message for the user.
    pub(super) fn read(given: &GivenFlags) -> Result<Self> {
        let (path, master) = (given.non_empty("kubeconfig"), given.non_empty("master"));
        let service = variable("KUBERNETES_SERVICE_HOST").zip(variable("KUBERNETES_SERVICE_PORT"));
        let kubeconfig = match (path, master, service) {
            (Some(path), ..) => read_file(path)?,
            (None, Some(master), _) => write_kubeconfig(&json!({"server": master}), &json!({})),
            (None, None, Some((host, port))) => write_pod_kubeconfig(&host, &port),
            (None, None, None) => bail!("--kubeconfig or --master must be specified"),
        };
        Ok(Self { path: path.map(PathBuf::from), kubeconfig, master: master.map(str::to_owned) })
    }

    /// Uses the text of a kubeconfig that has no file.
    pub fn from_kubeconfig(kubeconfig: String) -> Self {
        Self { path: None, kubeconfig, master: None }
    }

    /// Returns an authenticated and an anonymous client for the API server in this process.
    pub async fn connect_in_process(
        &self,
        service: InProcessService,
    ) -> Result<(Client, AnonymousClient)> {
        let server: InProcessServer = Arc::new(move |chain| {
            let connection = service.connect(chain);
            Box::new(move |request| Box::pin(connection.clone().send(request)))
        });
        Ok(connect::connect_in_process(self.path.as_deref(), &self.kubeconfig, server).await?)
    }

    /// Returns an authenticated and an anonymous client, and the expiries of their certificates.
    pub(super) async fn connect(&self) -> Result<(Client, AnonymousClient, ExpirySource)> {
        let (path, master) = (self.path.as_deref(), self.master.as_deref());
        Ok(connect::connect_following(path, &self.kubeconfig, master, choose_proxy).await?)
    }
}

/// Returns the proxy that the environment names for an API server.
pub(crate) fn choose_proxy(server: &Uri) -> Option<Uri> {
    let either_case = |name: &str| variable(name).or_else(|| variable(&name.to_lowercase()));
    let exemptions = either_case("NO_PROXY").unwrap_or_default();
    either_case("HTTPS_PROXY").filter(|_| needs_proxy(server, &exemptions))?.parse().ok()
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub(super) fn write_kubeconfig(cluster: &Value, user: &Value) -> String {
    let kubeconfig = json!({
        "current-context": "default",
        "contexts": [{"name": "default", "context": {"cluster": "default", "user": "default"}}],
        "clusters": [{"name": "default", "cluster": cluster}],
        "users": [{"name": "default", "user": user}],
    });
    kubeconfig.to_string()
}

fn write_pod_kubeconfig(host: &str, port: &str) -> String {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let cluster = json!({
        "server": format!("https://{host}:{port}"),
        "certificate-authority": format!("{ACCOUNT_FOLDER}/ca.crt"),
    });
    write_kubeconfig(&cluster, &json!({"tokenFile": format!("{ACCOUNT_FOLDER}/token")}))
}

/// Returns whether `HTTPS_PROXY` applies to a server, given the value of `NO_PROXY`. Compat: as in
/// Go, it never applies to the loopback interface.
fn needs_proxy(server: &Uri, exemptions: &str) -> bool {
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']).to_lowercase();
    let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let port = server.port_u16().unwrap_or(443);
    server.scheme_str() == Some("https")
        && !is_local
        && !exemptions.to_lowercase().split(',').any(|entry| exempts(entry.trim(), &host, port))
}

/// Returns whether an entry of `NO_PROXY` matches. An entry is `*`, a range of addresses, or an
/// address or domain with an optional port. A domain with a leading dot matches only subdomains.
fn exempts(entry: &str, host: &str, port: u16) -> bool {
    let name = entry.strip_suffix(&format!(":{port}")).unwrap_or(entry).trim_matches(['[', ']']);
    let Ok(address) = host.parse::<IpAddr>() else {
        let domain = name.strip_prefix("*.").or(name.strip_prefix('.')).unwrap_or(name);
        let is_subdomain = !domain.is_empty() && host.ends_with(&format!(".{domain}"));
        return entry == "*" || host == name || is_subdomain;
    };
    let alone = format!("{address}/{}", if address.is_ipv4() { 32 } else { 128 });
    match (entry.parse::<IpRange>(), alone.parse()) {
        (Ok(range), Ok(alone)) => range.contains(alone),
        _ => entry == "*" || [entry, name].iter().any(|it| it.parse() == Ok(address)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_exempts_the_same_servers_as_in_go() {
        let table = [
            ("https://127.0.0.1:6443", "", false),
            ("https://[::1]:6443", "", false),
            ("https://localhost", "", false),
            ("http://api.example.com", "", false),
            ("https://10.0.0.1:6443", "", true),
            ("https://10.0.0.1:6443", "*", false),
            ("https://10.0.0.1:6443", "a.example, 10.0.0.0/8", false),
            ("https://10.0.0.1:6443", "10.0.0.1:6443", false),
            ("https://10.0.0.1:6443", "10.0.0.1:443,11.0.0.0/8,0.0.1,::/0", true),
            ("https://[fd00::1]", "[fd00:0::1]:443", false),
            ("https://[fd00::1]", "fd00::/8", false),
            ("https://api.example.com", "Example.com", false),
            ("https://api.example.com", "*.example.com:443", false),
            ("https://example.com", "example.com", false),
            ("https://example.com", ".example.com,ample.com,example.com:80,", true),
        ];
        for (server, exemptions, expected) in table {
            let found = needs_proxy(&Uri::from_static(server), exemptions);
            assert_eq!(found, expected, "{server} with {exemptions}");
        }
    }

    #[test]
    fn pod_uses_the_kubernetes_service_and_the_token_of_its_account() {
        let text = write_pod_kubeconfig("fd00::1", "443");
        assert!(text.contains(r#""server":"https://[fd00::1]:443""#), "{text}");
        assert!(text.contains(&format!(r#""tokenFile":"{ACCOUNT_FOLDER}/token""#)), "{text}");
    }
}
