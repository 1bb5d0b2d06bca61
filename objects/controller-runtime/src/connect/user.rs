//! Connects a command-line tool with the kubeconfig that kubectl would use.

use std::path::Path;

use kube::Config;
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::Value;
use tower::BoxError;

use super::{ConnectError, TlsSource, client, remove_empty_fields};

/// One context of a user's kubeconfig.
#[derive(Debug)]
pub struct UserConfig {
    kubeconfig: Kubeconfig,
    config: Config,
}

impl UserConfig {
    /// Reads a file, or else the files in `KUBECONFIG`, or else `~/.kube/config`.
    pub async fn read(path: Option<&Path>, context: Option<String>) -> Result<Self, ConnectError> {
        let mut kubeconfig = path.map_or_else(Kubeconfig::read, Kubeconfig::read_from)?;
        remove_empty_fields(&mut kubeconfig);
        kubeconfig.current_context = context.or(kubeconfig.current_context);
        kubeconfig.contexts.retain(|it| Some(&it.name) == kubeconfig.current_context.as_ref());
        let used =
            kubeconfig.contexts.first().and_then(|it| it.context.clone()).unwrap_or_default();
        kubeconfig.clusters.retain(|it| it.name == used.cluster);
        kubeconfig.auth_infos.retain(|it| Some(&it.name) == used.user.as_ref());
        let mut config =
            Config::from_custom_kubeconfig(kubeconfig.clone(), &KubeConfigOptions::default())
                .await?;
        let proxy =
            kubeconfig.clusters.iter().find_map(|it| it.cluster.as_ref()?.proxy_url.as_ref());
        (config.proxy_url, config.default_retry) = (proxy.and(config.proxy_url), false);
        Ok(Self { kubeconfig, config })
    }

    /// Returns the context's namespace.
    pub fn namespace(&self) -> &str {
        &self.config.default_namespace
    }

    /// Sends a request without a body, and returns the JSON of its response. Unless the kubeconfig
    /// has a `proxy-url`, `choose_proxy` returns the proxy for the server's address.
    pub async fn call(
        &self,
        method: &str,
        path: &str,
        choose_proxy: fn(&http::Uri) -> Option<http::Uri>,
    ) -> Result<Value, BoxError> {
        let mut config = self.config.clone();
        config.proxy_url = config.proxy_url.or_else(|| choose_proxy(&config.cluster_url));
        let client = client(
            &config,
            TlsSource { kubeconfig: self.kubeconfig.clone(), ..TlsSource::default() },
        )?;
        let request = http::Request::builder().method(method).uri(path).body(Vec::new())?;
        client.request(request).await.map_err(|error| match error {
            kube::Error::Api(status) => status.message.into(),
            error => error.into(),
        })
    }

    /// Changes the address of the server.
    pub fn change_server(&mut self, change: impl Fn(&str) -> String) -> Result<(), http::Error> {
        let clusters = self.kubeconfig.clusters.iter_mut();
        for server in clusters.filter_map(|it| it.cluster.as_mut()?.server.as_mut()) {
            *server = change(server.trim_end_matches('/'));
            self.config.cluster_url = server.parse()?;
        }
        Ok(())
    }

    /// Returns the text of the kubeconfig, with new names for its context and its cluster.
    pub fn into_text(mut self, rename: impl Fn(&str) -> String) -> String {
        let Kubeconfig { current_context, contexts, clusters, .. } = &mut self.kubeconfig;
        let in_contexts = contexts.iter_mut().flat_map(|it| {
            it.context.iter_mut().map(|context| &mut context.cluster).chain([&mut it.name])
        });
        for name in
            in_contexts.chain(current_context).chain(clusters.iter_mut().map(|it| &mut it.name))
        {
            *name = rename(name);
        }
        format!("{:#}\n", serde_json::json!(self.kubeconfig))
    }
}
