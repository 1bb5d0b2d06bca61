//! Runs controllers in the API server's process, for envtest, which starts no other component.
//!
//! envtest keeps the key of its CA to itself, so the controllers use a token in memory.

use anyhow::{Context as _, Result};
use apiserver::serve::{self, Server};
use credentials::reload::Reloading;
use serde_json::json;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::connection::{ApiServerConnection, write_kubeconfig};
use super::{CalledAs, TABLES, select_controllers};
use crate::flags::GivenFlags;

const VARIABLE: &str = "ENGRAM_TEST_CONTROLLERS";

pub(crate) struct TestControllers {
    options: controllers::Options,
    token: String,
}

impl TestControllers {
    /// Reads the variable, and makes the server accept the controllers if it selects any.
    pub(crate) fn from_environment(server: &mut serve::Options) -> Result<Option<Self>> {
        let flag =
            format!("--controllers={}", std::env::var_os(VARIABLE).unwrap_or_default().display());
        let mut given = GivenFlags::read(&[flag.to_lowercase()], &TABLES)?;
        if given.list("controllers").is_empty() {
            return Ok(None);
        }
        let mut options = controllers::Options::default();
        select_controllers(&mut given, CalledAs::ControllerManager, &mut options)
            .context(VARIABLE)?;
        let token = format!("{:032x}", rand::random::<u128>());
        server.controllers_token = Some(token.clone());
        Ok(Some(Self { options, token }))
    }

    /// Runs the controllers until the guard is dropped.
    pub(crate) async fn start(mut self, server: &Server) -> Result<DropGuard> {
        let ca = server.ca_certificate().to_owned();
        self.options.root_ca_pem = Some(Reloading::new(move |_| std::io::Result::Ok(ca.clone()))?);
        // No socket is opened, so there is no certificate to verify.
        let cluster = json!({"server": server.url(), "insecure-skip-tls-verify": true});
        let kubeconfig = write_kubeconfig(&cluster, &json!({"token": self.token}));
        let connection = ApiServerConnection::from_kubeconfig(kubeconfig);
        let (client, _) = connection.connect_in_process(server.in_process_service()).await?;
        let shutdown = CancellationToken::new();
        tokio::spawn(controllers::run(client, self.options, shutdown.clone()));
        Ok(shutdown.drop_guard())
    }
}
