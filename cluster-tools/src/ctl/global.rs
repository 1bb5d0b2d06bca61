//! The options that every verb gets: endpoints, credentials and output format.
//!
//! Must not know: flags, variables or contexts; they are resolved when this is made.

use std::time::Duration;

use proto::etcdserverpb::{Member, MemberListRequest};
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::kv_client::KvClient;

use super::show::Output;
use crate::wire::{Credentials, DialOptions, Login, Wire, tls};
use crate::{CalledAs, ToolError};

/// The resolved global flags.
#[derive(Debug, Clone)]
pub(crate) struct Global {
    pub(crate) called: CalledAs,
    /// At least one, in the order to be tried.
    pub(crate) endpoints: Vec<String>,
    pub(crate) output: Output,
    pub(crate) dialing: DialOptions,
    /// The files that `dialing` was made from.
    pub(crate) tls_files: tls::Files,
    pub(crate) login: Login,
    /// How long one answer may take.
    pub(crate) command_timeout: Duration,
    pub(crate) send_bytes_max: usize,
    pub(crate) receive_bytes_max: usize,
}

impl Global {
    /// The same at these endpoints, if there are some.
    pub(crate) fn or_at(self, endpoints: Vec<String>) -> Self {
        match endpoints.is_empty() {
            true => self,
            false => Self { endpoints, ..self },
        }
    }

    /// Connects to the first endpoint that serves, and logs in. Learners, members without a leader
    /// and silent endpoints are skipped if there is a better one.
    ///
    /// *Errors*: the last endpoint's failure; what the server says of the user.
    pub(crate) async fn channel(&self) -> Result<Wire, ToolError> {
        Wire::connect(&self.dialing, &self.endpoints, &self.login).await
    }

    /// A channel to this endpoint, logged in.
    pub(crate) async fn channel_to(&self, endpoint: &str) -> Result<Wire, ToolError> {
        let channel = self.dialing.channel(endpoint).await?;
        let credentials = Credentials::of(&self.login, &channel).await?;
        Ok(Wire::new(channel, credentials))
    }

    /// A key-value client of the first endpoint that answers.
    pub(crate) async fn kv(&self) -> Result<KvClient<Wire>, ToolError> {
        Ok(self.kv_on(self.channel().await?))
    }

    /// A key-value client with the limits that were asked for.
    pub(crate) fn kv_on(&self, wire: Wire) -> KvClient<Wire> {
        KvClient::new(wire)
            .max_decoding_message_size(self.receive_bytes_max)
            .max_encoding_message_size(self.send_bytes_max)
    }

    /// The members, as a majority knows them.
    pub(crate) async fn members(&self) -> Result<Vec<Member>, ToolError> {
        let request = MemberListRequest { linearizable: true };
        let mut client = ClusterClient::new(self.channel().await?);
        Ok(client.member_list(request).await?.into_inner().members)
    }

    /// The endpoints given, or with `cluster` those of all started members.
    pub(crate) async fn targets(&self, cluster: bool) -> Result<Vec<String>, ToolError> {
        if !cluster {
            return Ok(self.endpoints.clone());
        }
        Ok(self.members().await?.into_iter().flat_map(|member| member.client_urls).collect())
    }
}
