//! The options that every subcommand receives: endpoints, credentials and output format.
//!
//! Must not know: flags, environment variables or contexts, which are resolved before these options
//! are built.

use std::time::Duration;

use proto::etcdserverpb::{Member, MemberListRequest};
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::kv_client::KvClient;

use super::local::StoreAccess;
use super::show::{Format, Output};
use crate::wire::{Credentials, DialOptions, Login, Wire, tls};
use crate::{CalledAs, ToolError};

/// The resolved global flags.
#[derive(Debug, Clone)]
pub(crate) struct Global {
    pub(crate) invoked_as: CalledAs,
    /// The endpoints in the order in which they are tried. There is at least one.
    pub(crate) endpoints: Vec<String>,
    pub(crate) output: Output,
    pub(crate) dialing: DialOptions,
    /// The TLS files from which `dialing` was built.
    pub(crate) tls_files: tls::Files,
    pub(crate) login: Login,
    /// The timeout for one request.
    pub(crate) command_timeout: Duration,
    pub(crate) send_bytes_max: usize,
    pub(crate) receive_bytes_max: usize,
}

impl Global {
    /// Returns the default options for a store, without reading the environment.
    pub(super) fn for_store(store: StoreAccess, timeout: Duration) -> Result<Self, ToolError> {
        let tls_files = tls::Files {
            cacert: Some(store.ca),
            cert: Some(store.identity.clone()),
            key: Some(store.identity),
            skip_verify: false,
            valid_for: None,
        };
        Ok(Self {
            invoked_as: CalledAs::Engram,
            endpoints: store.endpoints,
            output: Output { format: Format::Json, hex: false },
            dialing: DialOptions {
                reconnects: true,
                dial_timeout: timeout,
                request_timeout: Some(timeout),
                keepalive: None,
                tls: Some(tls_files.config()?),
                tls_by_default: true,
            },
            tls_files,
            login: Login::Anonymous,
            command_timeout: timeout,
            send_bytes_max: usize::MAX,
            receive_bytes_max: usize::MAX,
        })
    }

    /// Returns these options with the endpoints replaced, unless `endpoints` is empty.
    pub(crate) fn with_endpoints_if_any(self, endpoints: Vec<String>) -> Self {
        match endpoints.is_empty() {
            true => self,
            false => Self { endpoints, ..self },
        }
    }

    /// Connects to the first usable endpoint and authenticates. Learners, members without a leader
    /// and unresponsive endpoints are skipped if there is a better endpoint.
    ///
    /// *Errors*: the failure of the last endpoint, or the server's authentication error.
    pub(crate) async fn channel(&self) -> Result<Wire, ToolError> {
        Wire::connect(&self.dialing, &self.endpoints, &self.login).await
    }

    /// Connects to the given endpoint and authenticates.
    pub(crate) async fn channel_to(&self, endpoint: &str) -> Result<Wire, ToolError> {
        let channel = self.dialing.channel(endpoint).await?;
        let credentials = Credentials::log_in(&self.login, &channel).await?;
        Ok(Wire::new(channel, credentials))
    }

    /// Returns a KV client for the first usable endpoint.
    pub(crate) async fn kv(&self) -> Result<KvClient<Wire>, ToolError> {
        Ok(self.kv_on(self.channel().await?))
    }

    /// Returns a KV client on `wire` with the configured message size limits.
    pub(crate) fn kv_on(&self, wire: Wire) -> KvClient<Wire> {
        KvClient::new(wire)
            .max_decoding_message_size(self.receive_bytes_max)
            .max_encoding_message_size(self.send_bytes_max)
    }

    /// Returns the member list, using a linearizable request.
    pub(crate) async fn members(&self) -> Result<Vec<Member>, ToolError> {
        let request = MemberListRequest { linearizable: true };
        let mut client = ClusterClient::new(self.channel().await?);
        Ok(client.member_list(request).await?.into_inner().members)
    }

    /// Returns the configured endpoints or, if `cluster` is set, the client URLs of all started
    /// members.
    pub(crate) async fn targets(&self, cluster: bool) -> Result<Vec<String>, ToolError> {
        if !cluster {
            return Ok(self.endpoints.clone());
        }
        Ok(self.members().await?.into_iter().flat_map(|member| member.client_urls).collect())
    }
}
