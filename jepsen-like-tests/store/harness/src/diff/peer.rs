//! One side (etcd or Engram) of a conversation: the connections to its members, its users' tokens,
//! its ID mapping and its watch streams.
//!
//! Must not know: the other side.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use prost::Message as _;
use proto::etcdserverpb as pb;
use proto::key_range::prefix_end;
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::Request;
use tonic::transport::Channel;

use super::call::{self, ADDED, DiffCall};
use super::caller::{CallerKind, FORGED_TOKEN, KEEPER, password};
use super::generate::{DiffStep, Move, STREAMS};
use super::names::Names;
use super::send::{CallDestination, DecodedResponse, PreparedCall, Reply};
use super::streams::{DiffStream, StreamSource};
use super::turn::Turn;
use crate::diff::gateway::encode::JsonEncoder;
use crate::process;

/// How long the members may take to agree on the leader after a transfer.
const LEADER_DEADLINE: Duration = Duration::from_secs(20);

#[derive(Debug)]
struct MemberChannel {
    url: String,
    channel: Channel,
}

/// A response as comparable text, with the data needed to advance the conversation.
#[derive(Debug)]
pub(crate) struct DiffResponse {
    pub(crate) text: String,
    pub(crate) revision: i64,
    pub(crate) succeeded: bool,
    /// The encoded response message, if the call succeeded.
    pub(crate) message: Option<Bytes>,
}

/// One of the two servers or clusters being compared.
pub(crate) struct DiffPeer {
    channels: Vec<MemberChannel>,
    /// The encoder of JSON requests, if the JSON gateway is used.
    encoder: Option<JsonEncoder>,
    names: Names,
    /// The latest token and the first token of each user.
    tokens: BTreeMap<&'static str, [String; 2]>,
    keeper: Option<String>,
    pub(crate) streams: Vec<DiffStream>,
}

impl DiffPeer {
    /// Connects to a single member over gRPC.
    pub(crate) async fn open(url: &str) -> Result<Self> {
        Self::of_members(&[url], None).await
    }

    /// Connects to all members of a cluster. With `json_seed`, requests are sent as JSON, in
    /// spellings chosen by that seed.
    pub(crate) async fn of_members(urls: &[&str], json_seed: Option<u64>) -> Result<Self> {
        let mut channels = Vec::new();
        for &url in urls {
            channels
                .push(MemberChannel { url: url.to_owned(), channel: process::dial(url).await? });
        }
        let mut cluster = ClusterClient::new(channels[0].channel.clone());
        let list = cluster.member_list(pb::MemberListRequest { linearizable: true }).await?;
        let mut peer = Self {
            channels,
            encoder: json_seed.map(JsonEncoder::new),
            names: Names::new(&list.into_inner().members),
            tokens: BTreeMap::new(),
            keeper: None,
            streams: Vec::new(),
        };
        peer.open_streams().await?;
        Ok(peer)
    }

    /// Opens each watch stream on its own connection, so that one stream cannot block on another's
    /// flow-control window.
    async fn open_streams(&mut self) -> Result<()> {
        self.streams.clear();
        for number in 0..STREAMS {
            let url = &self.channels[number % self.channels.len()].url;
            let source = match self.encoder {
                Some(_) => StreamSource::Json(url.clone()),
                None => StreamSource::Grpc(process::dial(url).await?),
            };
            self.streams.push(DiffStream::open(source, self.keeper.as_deref()).await?);
        }
        Ok(())
    }

    pub(crate) fn stream_without_watches(&self) -> DiffStream {
        DiffStream::without_watches(StreamSource::Grpc(self.channels[0].channel.clone()), None)
    }

    /// In a multi-member cluster, waits until a member has applied all acknowledged writes, by
    /// sending a request that goes through the log.
    pub(crate) async fn catch_up(&self, member: usize) -> Result<()> {
        if self.channels.len() > 1 {
            let mut auth = AuthClient::new(self.channels[member].channel.clone());
            auth.auth_status(pb::AuthStatusRequest {}).await?;
        }
        Ok(())
    }

    fn token(&self, caller: CallerKind) -> Option<String> {
        let of = |name, which: usize| self.tokens.get(name).map(|tokens| tokens[which].clone());
        match caller {
            CallerKind::Anonymous => None,
            CallerKind::Forged => Some(FORGED_TOKEN.to_owned()),
            CallerKind::Keeper => self.keeper.clone(),
            CallerKind::User(name) => of(name, 0),
            CallerKind::Stale(name) => of(name, 1),
        }
    }

    /// Prepares a call for this side, with its own member IDs, token and protocol.
    ///
    /// *Errors*: the request does not match its RPC.
    pub(super) fn prepare_call(
        &mut self,
        caller: CallerKind,
        member: usize,
        call: &DiffCall,
    ) -> Result<PreparedCall> {
        let call = DiffCall { rpc: call.rpc, request: self.names.localize_request(call)? };
        let target = &self.channels[member];
        let mut to = CallDestination::Grpc(target.url.clone(), target.channel.clone());
        // The health RPC is not in etcd's descriptors, and the gateway does not serve it, so it
        // always uses gRPC.
        if let (Some(encoder), Ok(method)) = (&mut self.encoder, call::method(call.rpc)) {
            let message = call::decode_dynamic(method.input(), &call.request)?;
            if let Some((path, body)) = encoder.request(call.rpc, &message)? {
                to = CallDestination::Json(target.url.clone(), path, body);
            }
        }
        Ok(PreparedCall { call, to, token: self.token(caller) })
    }

    /// Decodes the reply to a call, and records the state that later turns need.
    pub(super) async fn read(&mut self, call: &DiffCall, reply: Reply) -> Result<DiffResponse> {
        if call.rpc == "etcdserverpb.Cluster/MemberAdd" {
            // Record the new member first, so that its ID is replaced in this response too.
            if let Some(message) = DecodedResponse::new(call, reply.clone(), &self.names)?.message {
                self.names.record_added(&message);
            }
        }
        let read = DecodedResponse::new(call, reply, &self.names)?;
        let succeeded = read.message.is_some();
        let response = DiffResponse {
            text: read.text,
            revision: read.revision,
            succeeded,
            message: read.message,
        };
        if !succeeded {
            return Ok(response);
        }
        if call.rpc == "etcdserverpb.Auth/AuthEnable" {
            self.log_in_again().await?;
        }
        Ok(response)
    }

    /// Logs in again and reopens the streams after authentication was enabled, which invalidates
    /// earlier credentials.
    async fn log_in_again(&mut self) -> Result<()> {
        let request =
            pb::AuthenticateRequest { name: KEEPER.to_owned(), password: password(KEEPER) };
        let mut auth = AuthClient::new(self.channels[0].channel.clone());
        self.keeper = Some(auth.authenticate(request).await?.into_inner().token);
        for member in 0..self.channels.len() {
            self.catch_up(member).await?;
        }
        self.open_streams().await
    }

    /// Sends a step that uses no stream, as a caller without a token, and returns the response.
    pub(crate) async fn send_step(&mut self, step: &DiffStep) -> Result<DiffResponse> {
        let turn = Turn { caller: CallerKind::Anonymous, member: 0, step: step.clone() };
        self.take(&turn).await
    }

    /// Executes one turn and returns the response.
    pub(super) async fn take(&mut self, turn: &Turn) -> Result<DiffResponse> {
        match &turn.step {
            DiffStep::Watch(stream, create) => {
                self.streams[*stream].create(create.clone()).await?;
                return Ok(empty_response());
            }
            DiffStep::Cancel(stream, watch_id) => {
                // How far a watch at an old revision has progressed depends on timing; see `MASKS`.
                let now = self.revision().await?;
                self.streams[*stream].wait_until_quiet(now).await?;
                self.streams[*stream].cancel(*watch_id).await?;
                // Canceling an unknown ID gets no response, so wait for a progress response to know
                // that the cancel was read.
                self.streams[*stream].wait_until_quiet(1).await?;
                return Ok(empty_response());
            }
            DiffStep::MoveLeader(requested) => {
                return self.move_leader(turn.caller, *requested).await;
            }
            _ => {}
        }
        let call = turn.step.call().context("a step that is one call")?;
        let reply = self.prepare_call(turn.caller, turn.member, &call)?.send().await;
        let response = self.read(&call, reply).await?;
        if let (DiffStep::Login(name, _), Some(message)) = (&turn.step, &response.message) {
            let token = pb::AuthenticateResponse::decode(message.clone())?.token;
            let tokens = self.tokens.entry(name).or_insert_with(|| [token.clone(), token.clone()]);
            tokens[0] = token;
        }
        Ok(response)
    }

    async fn move_leader(&mut self, caller: CallerKind, requested: Move) -> Result<DiffResponse> {
        let leader = self.leader(0).await?.context("there is no leader")?;
        let next = (leader + 1) % self.channels.len();
        let member = |number| super::call::MEMBER + number as u64;
        let (to, target_id) = match requested {
            Move::NotLeading => (next, member(leader)),
            Move::ToItself => (leader, member(leader)),
            Move::ToNobody => (leader, 12_345),
            Move::ToLearner => (leader, ADDED),
            Move::ToNext => (leader, member(next)),
        };
        let request = pb::MoveLeaderRequest { target_id };
        let call = DiffCall::new("etcdserverpb.Maintenance/MoveLeader", &request);
        let reply = self.prepare_call(caller, to, &call)?.send().await;
        let response = self.read(&call, reply).await?;
        if response.succeeded && requested == Move::ToNext {
            self.wait_for_leader(next).await?;
        }
        Ok(response)
    }

    /// Returns the number of the member that `member` considers the leader.
    async fn leader(&self, member: usize) -> Result<Option<usize>> {
        let mut maintenance = MaintenanceClient::new(self.channels[member].channel.clone());
        let status =
            maintenance.status(self.with_keeper_token(pb::StatusRequest {})).await?.into_inner();
        Ok(self.names.members.iter().position(|id| *id == status.leader))
    }

    async fn wait_for_leader(&self, leader: usize) -> Result<()> {
        let deadline = Instant::now() + LEADER_DEADLINE;
        for member in 0..self.channels.len() {
            while self.leader(member).await? != Some(leader) {
                if Instant::now() > deadline {
                    bail!("member {member} does not report the new leader {leader}");
                }
                crate::pause::pause(process::POLL).await;
            }
            self.catch_up(member).await?;
        }
        Ok(())
    }

    fn with_keeper_token<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = self.keeper.as_ref().and_then(|token| token.parse().ok()) {
            request.metadata_mut().insert("token", token);
        }
        request
    }

    /// Returns the store's current revision.
    pub(super) async fn revision(&self) -> Result<i64> {
        let request = pb::RangeRequest { key: "revision".into(), ..Default::default() };
        let mut kv = KvClient::new(self.channels[0].channel.clone());
        let response = kv.range(self.with_keeper_token(request)).await?.into_inner();
        Ok(response.header.map_or(0, |header| header.revision))
    }

    /// Returns the keys of a lock or election queue, in creation order.
    pub(super) async fn queue(&self, queue: &[u8]) -> Result<Vec<Vec<u8>>> {
        let request = pb::RangeRequest {
            key: queue.to_vec().into(),
            range_end: prefix_end(queue).into(),
            sort_target: pb::range_request::SortTarget::Create as i32,
            sort_order: pb::range_request::SortOrder::Ascend as i32,
            ..Default::default()
        };
        let mut kv = KvClient::new(self.channels[0].channel.clone());
        let response = kv.range(self.with_keeper_token(request)).await?.into_inner();
        Ok(response.kvs.into_iter().map(|kv| kv.key.to_vec()).collect())
    }

    /// Deletes a key as the runner's own user.
    pub(super) async fn remove(&self, key: &[u8]) -> Result<()> {
        let request = pb::DeleteRangeRequest { key: key.to_vec().into(), ..Default::default() };
        let mut kv = KvClient::new(self.channels[0].channel.clone());
        kv.delete_range(self.with_keeper_token(request)).await?;
        Ok(())
    }
}

fn empty_response() -> DiffResponse {
    DiffResponse { text: String::new(), revision: 0, succeeded: true, message: None }
}
