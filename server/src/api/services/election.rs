//! etcd's Election service. The leader of an election is the first key in its queue, and publishes
//! its value in that key.

use std::pin::Pin;
use std::sync::Arc;

use futures::Stream;
use proto::mvccpb::event::EventType;
use proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use services::v3electionpb::election_server::Election;
use tonic::{Request, Response, Status};

use super::coordination::{OwnClient, OwnWatch, QueuePlace, prefix_of};
use super::stream_end::StreamEnd;
use super::waiting::{acquire, with_unknown_code};
use crate::member::Member;

/// The Election service of one member.
pub(crate) struct ElectionService(pub(crate) Arc<Member>);

type Leaders = Pin<Box<dyn Stream<Item = Result<LeaderResponse, Status>> + Send>>;

#[tonic::async_trait]
#[outline::bodies]
impl Election for ElectionService {
    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        campaign(&self.0, request).await.map(Response::new).map_err(with_unknown_code)
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        proclaim(&self.0, request).await.map(Response::new).map_err(with_unknown_code)
    }

    async fn leader(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<LeaderResponse>, Status> {
        let (client, request) = OwnClient::from_request(&self.0, request);
        let found = QueuePlace::head(&client, &prefix_of(&request.name))
            .await
            .map_err(with_unknown_code)?;
        let Some(kv) = found.first else { return Err(Status::unknown("election: no leader")) };
        Ok(Response::new(LeaderResponse { header: Some(found.header), kv: Some(kv) }))
    }

    type ObserveStream = Leaders;

    async fn observe(&self, request: Request<LeaderRequest>) -> Result<Response<Leaders>, Status> {
        let (client, request) = OwnClient::from_request(&self.0, request);
        let end = client.end();
        let observer = LeaderObserver {
            client,
            prefix: prefix_of(&request.name),
            state: ObserverState::Unknown,
        };
        let observing = LeaderStream { end, observer };
        Ok(Response::new(Box::pin(futures::stream::unfold(Some(observing), LeaderStream::step))))
    }

    async fn resign(
        &self,
        request: Request<ResignRequest>,
    ) -> Result<Response<ResignResponse>, Status> {
        resign(&self.0, request).await.map(Response::new).map_err(with_unknown_code)
    }
}

async fn campaign(
    member: &Arc<Member>,
    request: Request<CampaignRequest>,
) -> Result<CampaignResponse, Status> {
    let (client, request) = OwnClient::from_request(member, request);
    let lease = client.session(request.lease).await?;
    // Compat: etcd reports a victory even if the candidate's key was deleted while it waited.
    let won = acquire(client, &request.name, lease, Some(request.value)).await?;
    let won = won.ok_or_else(not_leader)?;
    let QueuePlace { key, create_revision: rev } = won.place;
    let leader = Some(LeaderKey { name: request.name, key, rev, lease });
    Ok(CampaignResponse { header: Some(won.enqueued), leader })
}

async fn proclaim(
    member: &Arc<Member>,
    request: Request<ProclaimRequest>,
) -> Result<ProclaimResponse, Status> {
    let (client, request) = OwnClient::from_request(member, request);
    let (place, lease) = parse_leader_key(request.leader)?;
    let lease = client.session(lease).await?;
    let response = place.write(&client, lease, request.value).await?;
    require_leadership(response.succeeded)?;
    Ok(ProclaimResponse { header: response.header })
}

async fn resign(
    member: &Arc<Member>,
    request: Request<ResignRequest>,
) -> Result<ResignResponse, Status> {
    let (client, request) = OwnClient::from_request(member, request);
    let (place, lease) = parse_leader_key(request.leader)?;
    // Compat: etcd opens a session first, which grants a new lease if the caller gives none.
    client.session(lease).await?;
    let left = place.leave(&client).await?;
    Ok(ResignResponse { header: left.header })
}

/// Returns the queue key and the lease from the leader key in a request.
fn parse_leader_key(leader: Option<LeaderKey>) -> Result<(QueuePlace, i64), Status> {
    let leader = leader.ok_or_else(|| Status::unknown("\"leader\" field must be provided"))?;
    Ok((QueuePlace { key: leader.key, create_revision: leader.rev }, leader.lease))
}

fn require_leadership(succeeded: bool) -> Result<(), Status> {
    if succeeded { Ok(()) } else { Err(not_leader()) }
}

fn not_leader() -> Status {
    Status::unknown("election: not leader")
}

/// A stream of an election's leaders and their values.
struct LeaderStream {
    end: StreamEnd,
    observer: LeaderObserver,
}

/// The successive leaders of one election, and their values.
struct LeaderObserver {
    client: OwnClient,
    prefix: Vec<u8>,
    state: ObserverState,
}

enum ObserverState {
    /// The leader is unknown and must be looked up.
    Unknown,
    /// There is no leader. Watches for the first candidate, which wins.
    NoLeader(OwnWatch),
    /// Watches the leader's value until its key is deleted.
    Following(OwnWatch),
}

type ObserveStep = Option<(Result<LeaderResponse, Status>, Option<LeaderStream>)>;

impl LeaderStream {
    /// Returns the next item of the Observe stream. Compat: etcd ends the stream without an error
    /// when it cannot continue reading.
    async fn step(stream: Option<Self>) -> ObserveStep {
        let mut stream = stream?;
        tokio::select! {
            biased;
            end = stream.end.wait() => Some((Err(end), None)),
            response = stream.observer.next() => {
                response.ok().map(|response| (Ok(response), Some(stream)))
            }
        }
    }
}

impl LeaderObserver {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            match &mut self.state {
                ObserverState::Unknown => {
                    let found = QueuePlace::head(&self.client, &self.prefix).await?;
                    let at = found.header.revision;
                    let Some(kv) = found.first else {
                        self.state = ObserverState::NoLeader(
                            QueuePlace::watch_queue(&self.client, &self.prefix, at).await,
                        );
                        continue;
                    };
                    let response = LeaderResponse { header: Some(found.header), kv: Some(kv) };
                    return Ok(self.follow(response).await);
                }
                ObserverState::NoLeader(candidates) => {
                    let (mut header, event) = candidates.next().await?;
                    if event.r#type != i32::from(EventType::Put) {
                        continue;
                    }
                    // A response may span several revisions; use the one that made the leader.
                    header.revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
                    let response = LeaderResponse { header: Some(header), kv: event.kv };
                    return Ok(self.follow(response).await);
                }
                ObserverState::Following(observer) => {
                    let (header, event) = observer.next().await?;
                    if event.r#type == i32::from(EventType::Delete) {
                        self.state = ObserverState::Unknown;
                        continue;
                    }
                    return Ok(LeaderResponse { header: Some(header), kv: event.kv });
                }
            }
        }
    }

    /// Starts watching the key of this leader, and returns the response unchanged.
    async fn follow(&mut self, leader: LeaderResponse) -> LeaderResponse {
        let key = leader.kv.as_ref().map(|kv| kv.key.clone()).unwrap_or_default();
        let after = leader.header.as_ref().map_or(0, |header| header.revision) + 1;
        self.state =
            ObserverState::Following(self.client.watch(key, bytes::Bytes::new(), after).await);
        leader
    }
}
