//! The client library of the simulated clients. It picks members, cancels calls at random, and
//! repeats calls on other members.
//!
//! Invariants: a write is repeated only after an error that guarantees that it was not accepted,
//! unless the caller declares it safe to repeat. An error that no fault can cause is a finding,
//! unless the caller's model explains it.
//!
//! Must not know: the content of requests, which faults are active.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use bytes::{Buf as _, BufMut as _, Bytes};
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture};
use prost::Message;
use proto::metadata::{REQUIRE_LEADER, REQUIRE_LEADER_ON};
use proto::status::EtcdError;
use server::methods::{METHODS, Method};
use tokio::time::Instant;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status, Streaming};

use crate::clock;
use crate::cluster::{SimCluster, SimProcess};
use crate::features::Feature;
use crate::random::Dice;
use crate::rare::RareState;
use crate::requests::{LIMITED, SKIPPED_AUTH_CHANGES};
use crate::world::SimWorld;

const ATTEMPTS_MAX: usize = 3;

/// One client's connection to the cluster.
pub(super) struct RpcClient {
    pub(super) cluster: Arc<SimCluster>,
    pub(super) dice: Dice,
    pub(super) user: String,
    /// The process that gets all calls, instead of a random one.
    pub(super) pinned: Option<Arc<SimProcess>>,
    /// The member that has answered the previous call. It gets most of the next calls, because
    /// one faulty member would otherwise keep all clients waiting.
    pub(super) responsive: Option<usize>,
    /// The timeout of the calls that are not cancelled, instead of a random one.
    pub(super) timeout: Option<Duration>,
    name: String,
}

/// The failures after which a call is sent to another member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    Never,
    IfNotAccepted,
    /// Also after an unknown outcome, as etcd's Go client repeats reads and lease requests.
    Always,
}

/// The reason why a call has no response.
#[derive(Debug)]
pub(super) enum CallFailure {
    /// The request may have taken effect, or may still do so.
    Unknown,
    /// The request had no effect, for a reason that does not depend on its content.
    NotAccepted(EtcdError),
    /// The request was rejected for its content, which a model must explain.
    Rejected(Status),
}

/// The last attempt of a call.
pub(super) struct RpcReply<T> {
    pub(super) rpc: &'static str,
    pub(super) process: Arc<SimProcess>,
    pub(super) sent: Instant,
    /// The newest revision that either cluster had published when the request was sent.
    pub(super) floor: i64,
    /// The revision that the serving member had published then.
    pub(super) local_floor: i64,
    pub(super) result: Result<T, CallFailure>,
}

impl<T> RpcReply<T> {
    /// Returns whether the request was rejected with this message.
    pub(super) fn is_rejected_with(&self, message: &str) -> bool {
        matches!(&self.result, Err(CallFailure::Rejected(status)) if status.message() == message)
    }

    pub(super) fn is_unknown(&self) -> bool {
        matches!(self.result, Err(CallFailure::Unknown))
    }

    pub(super) fn map<U>(self, convert: impl FnOnce(T) -> U) -> RpcReply<U> {
        let Self { rpc, process, sent, floor, local_floor, result } = self;
        RpcReply { rpc, process, sent, floor, local_floor, result: result.map(convert) }
    }
}

impl RpcClient {
    pub(super) fn new(cluster: &Arc<SimCluster>, name: &str, user: &str) -> Self {
        Self {
            cluster: Arc::clone(cluster),
            dice: cluster.world.dice(name),
            user: user.to_owned(),
            pinned: None,
            responsive: None,
            timeout: None,
            name: name.to_owned(),
        }
    }

    /// Returns a second connection of the same client, for concurrent calls.
    pub(super) fn fork(&mut self) -> Self {
        let dice = Dice::new(self.dice.seed(), &self.name);
        Self {
            dice,
            responsive: self.responsive,
            ..Self::new(&self.cluster, &self.name, &self.user)
        }
    }

    pub(super) fn world(&self) -> &SimWorld {
        &self.cluster.world
    }

    pub(super) async fn pause(&mut self, longest_ms: u64) {
        clock::pass(self.dice.millis(0, longest_ms)).await;
    }

    /// Sends all further calls to one random member, and returns its process.
    pub(super) async fn pin(&mut self) -> Arc<SimProcess> {
        self.pinned = None;
        let process = self.pick().await;
        Arc::clone(self.pinned.insert(process))
    }

    async fn pick(&mut self) -> Arc<SimProcess> {
        loop {
            let responsive = self.responsive.take().filter(|_| self.dice.chance(900));
            let member = responsive.unwrap_or_else(|| self.dice.below(self.cluster.size()));
            if let Some(process) = self.pinned.clone().or_else(|| self.cluster.process(member)) {
                return process;
            }
            clock::pass(self.dice.millis(1, 20)).await;
        }
    }

    /// Calls a unary method, such as `Kv/Put`.
    pub(super) async fn call<R: Message + Default>(
        &mut self,
        rpc: &'static str,
        request: &impl Message,
        retry: Retry,
    ) -> RpcReply<R> {
        self.call_encoded(rpc, encode(request), retry).await.map(decode)
    }

    /// Calls a unary method with an encoded request.
    pub(super) fn call_encoded(
        &mut self,
        rpc: &'static str,
        request: Bytes,
        retry: Retry,
    ) -> BoxFuture<'_, RpcReply<Bytes>> {
        Box::pin(async move {
            let mut reply = self.attempt(rpc, request.clone()).await;
            let mut may_have_run = false;
            for _ in 1..ATTEMPTS_MAX {
                match (&reply.result, retry) {
                    (Err(CallFailure::Unknown), Retry::Always) => may_have_run = true,
                    (Err(CallFailure::NotAccepted(_)), Retry::Always | Retry::IfNotAccepted) => {}
                    _ => break,
                }
                clock::pass(self.dice.millis(1, 50)).await;
                reply = self.attempt(rpc, request.clone()).await;
            }
            if may_have_run && matches!(reply.result, Err(CallFailure::NotAccepted(_))) {
                reply.result = Err(CallFailure::Unknown);
            }
            reply
        })
    }

    async fn attempt(&mut self, rpc: &'static str, request: Bytes) -> RpcReply<Bytes> {
        let RpcReply { process, sent, floor, local_floor, result, .. } =
            self.open(rpc, stream::iter([request]).boxed()).await;
        let result = match result {
            Ok(mut responses) => {
                let response = async {
                    let response = responses.message().await?;
                    responses.trailers().await?;
                    response.ok_or_else(|| Status::internal("the call has no response"))
                };
                self.await_step(&process, Duration::from_secs(1), response).await
            }
            Err(failure) => Err(failure),
        };
        RpcReply { rpc, process, sent, floor, local_floor, result }
    }

    /// Starts a call, and waits until its responses begin.
    pub(super) fn open(
        &mut self,
        rpc: &'static str,
        requests: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'_, RpcReply<Streaming<Bytes>>> {
        Box::pin(async move {
            let process = self.pick().await;
            let sent = Instant::now();
            let copied = self.cluster.fenced_source().map(|it| it.world.ledger.lock().newest());
            let floor = self.world().ledger.lock().newest().max(copied.unwrap_or(0));
            let local_floor = process.observer.published();
            let timeout = if self.world().has(Feature::Cancellations) && self.dice.chance(150) {
                let longest_ms = *self.dice.pick(&[2, 20, 200]);
                self.dice.millis(0, longest_ms)
            } else if let Some(timeout) = self.timeout {
                timeout
            } else {
                let longest_ms = *self.dice.pick(&[2_000, 4_000, 12_000]);
                self.dice.millis(500, longest_ms)
            };
            let port = self.name.bytes().map(u16::from).sum();
            let opening = send(&process, &self.user, rpc, requests, self.dice.chance(400), port);
            let result = self.await_step(&process, timeout, opening).await;
            let (name, member) = (&self.name, process.observer.process);
            let has_answered = matches!(result, Ok(_) | Err(CallFailure::Rejected(_)));
            self.responsive = has_answered.then_some(member.member);
            let outcome = match &result {
                Ok(_) => "ok",
                Err(CallFailure::Unknown) => "unknown",
                Err(CallFailure::NotAccepted(error)) => error.message(),
                Err(CallFailure::Rejected(status)) => status.message(),
            };
            self.world().note(format_args!("{name} {member} {rpc} after {floor}: {outcome}"));
            RpcReply { rpc, process, sent, floor, local_floor, result }
        })
    }

    /// Returns the next response of a stream, or `None` after its end or a timeout. A failure of
    /// the stream replaces the result in `reply`.
    pub(super) async fn receive<R: Message + Default>(
        &self,
        reply: &mut RpcReply<Streaming<Bytes>>,
        timeout: Duration,
    ) -> Option<R> {
        let next = reply.result.as_mut().ok()?.message().boxed();
        let next = reply.process.await_response(timeout, next).await;
        if reply.process.observer.is_disregarded() {
            reply.result = Err(CallFailure::Unknown);
            return None;
        }
        next?.map_err(|status| reply.result = Err(self.classify(status))).ok()?.map(decode)
    }

    async fn await_step<T>(
        &self,
        process: &SimProcess,
        timeout: Duration,
        step: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, CallFailure> {
        let result = process.await_response(timeout, step).await;
        let result = result.filter(|_| !process.observer.is_disregarded());
        result.ok_or(CallFailure::Unknown)?.map_err(|status| self.classify(status))
    }

    /// Classifies an error by its message, as etcd's clients do. The Lock and Election services
    /// keep no codes.
    fn classify(&self, status: Status) -> CallFailure {
        use EtcdError as E;
        let has = |feature| self.world().has(feature);
        match EtcdError::from_message(status.message()) {
            Some(
                error @ (E::NoLeader
                | E::TooManyRequests
                | E::NoSpace
                | E::NotSupportedForLearner
                | E::Corrupt),
            ) => CallFailure::NotAccepted(error),
            // A user has changed, or authentication was enabled, while the call was in flight.
            Some(error @ (E::AuthOldRevision | E::UserEmpty)) if has(Feature::Users) => {
                CallFailure::NotAccepted(error)
            }
            Some(error @ (E::RateLimitExceeded | E::ClientBlocked)) if self.user == LIMITED => {
                self.world().reach(RareState::CallOverLimit);
                CallFailure::NotAccepted(error)
            }
            Some(error @ E::FormerPrimary) if self.world().is_source => {
                CallFailure::NotAccepted(error)
            }
            // The binary serves clients only once it is ready, and so knows the recorded source.
            Some(E::NotPrimary) if self.cluster.lacks_follow_flags() => {
                CallFailure::NotAccepted(E::NotPrimary)
            }
            Some(error) if error.code() == proto::status::Code::Unavailable => CallFailure::Unknown,
            None if has(Feature::Users) && status.message() == SKIPPED_AUTH_CHANGES => {
                CallFailure::Unknown
            }
            // The errors of a source have no fixed messages.
            None if has(Feature::Moves) && status.code() == Code::Unavailable => {
                CallFailure::Unknown
            }
            None if has(Feature::Moves)
                && status.code() == Code::Unknown
                && status.message().contains("source") =>
            {
                CallFailure::Unknown
            }
            None if has(Feature::Moves) && status.code() == Code::FailedPrecondition => {
                CallFailure::NotAccepted(E::NotPrimary)
            }
            _ => CallFailure::Rejected(status),
        }
    }

    /// Compares a response with a model, and reports a rejection as unexplained.
    pub(super) fn check<T>(&self, reply: &RpcReply<T>, model: impl FnOnce(&T) -> Result<()>) {
        match &reply.result {
            Ok(response) => self.world().check_response(reply.rpc, model(response)),
            Err(_) => self.check_rejection(reply, false),
        }
    }

    /// Reports the rejection of a call, if there is one, unless the caller's model explains it.
    pub(super) fn check_rejection<T>(&self, reply: &RpcReply<T>, is_explained: bool) {
        if let (Err(CallFailure::Rejected(status)), false) = (&reply.result, is_explained) {
            let (rpc, member, message) =
                (reply.rpc, reply.process.observer.process, status.message());
            self.world()
                .report(format_args!("{rpc}: {member} had no reason to return {message:?}"));
        }
    }
}

/// Sends the requests of a call to a process, which serves the clients' ports in turns.
pub(super) fn send(
    process: &SimProcess,
    user: &str,
    rpc: &str,
    requests: BoxStream<'static, Bytes>,
    requires_leader: bool,
    port: u16,
) -> BoxFuture<'static, Result<Streaming<Bytes>, Status>> {
    let method = METHODS.iter().find(|it| rpc.ends_with(it.name) && rpc_name(it) == rpc);
    let method = method.expect("the server has the method");
    let path = format!("/{}/{}", method.service.name(), method.name);
    let mut request = Request::new(EncodedRequests(requests));
    let mut connection = server::ConnectionInfo::default();
    connection.remote = Some(([127, 0, 0, 1], port).into());
    request.extensions_mut().insert(connection);
    if requires_leader {
        let value = MetadataValue::from_static(REQUIRE_LEADER_ON);
        request.metadata_mut().insert(REQUIRE_LEADER, value);
    }
    let mut grpc = Grpc::new(process.service(user)).max_decoding_message_size(usize::MAX);
    Box::pin(async move {
        let path = path.try_into().expect("the name of a method is a valid path");
        Ok(grpc.streaming(request, path, EncodedMessages).await?.into_inner())
    })
}

/// Returns the name under which a run counts the checked responses of a method, such as `Kv/Put`.
#[must_use]
pub fn rpc_name(method: &Method) -> String {
    format!("{:?}/{}", method.service, method.name)
}

/// Returns the request stream of a call that has one request.
pub(super) fn once(request: &impl Message) -> BoxStream<'static, Bytes> {
    stream::iter([encode(request)]).boxed()
}

pub(super) fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

pub(super) fn decode<R: Message + Default>(response: Bytes) -> R {
    R::decode(response).expect("a response has the type of its method")
}

/// Fails unless a part of a response equals the model's value.
pub(super) fn expect_equal<T: PartialEq + Debug>(actual: T, expected: T) -> Result<()> {
    (actual == expected).then_some(()).ok_or_else(|| anyhow!("got {actual:?}, not {expected:?}"))
}

/// The requests of a call. The compiler cannot prove that tonic's future for a bare `BoxStream` is
/// `Send`.
struct EncodedRequests(BoxStream<'static, Bytes>);

impl futures::Stream for EncodedRequests {
    type Item = Bytes;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Bytes>> {
        self.0.poll_next_unpin(context)
    }
}

/// A codec that passes encoded messages through, so that tonic's client is compiled only once for
/// all methods.
struct EncodedMessages;

impl Codec for EncodedMessages {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for EncodedMessages {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for EncodedMessages {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
