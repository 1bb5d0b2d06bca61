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
use tonic::{Request, Response as Answer, Status};

use super::coordination::{OwnClient, OwnWatch, QueuePlace, prefix_of};
use super::stream_end::StreamEnd;
use super::waiting::{WaitingCalls, take_place, untyped};
use crate::member::Member;

/// The Election service of one member.
pub(crate) struct ElectionService(pub(crate) Arc<Member>);

type Leaders = Pin<Box<dyn Stream<Item = Result<LeaderResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Election for ElectionService {
    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Answer<CampaignResponse>, Status> {
        campaign(&self.0, request).await.map(Answer::new).map_err(untyped)
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Answer<ProclaimResponse>, Status> {
        proclaim(&self.0, request).await.map(Answer::new).map_err(untyped)
    }

    async fn leader(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Answer<LeaderResponse>, Status> {
        let (client, request) = OwnClient::of(&self.0, request);
        let found = QueuePlace::turn(&client, &prefix_of(&request.name)).await.map_err(untyped)?;
        let Some(kv) = found.first else { return Err(Status::unknown("election: no leader")) };
        Ok(Answer::new(LeaderResponse { header: Some(found.header), kv: Some(kv) }))
    }

    type ObserveStream = Leaders;

    async fn observe(&self, request: Request<LeaderRequest>) -> Result<Answer<Leaders>, Status> {
        let (client, request) = OwnClient::of(&self.0, request);
        let end = client.end();
        let words = Words { client, prefix: prefix_of(&request.name), at: At::Looking };
        let observing = LeaderStream { end, words };
        Ok(Answer::new(Box::pin(futures::stream::unfold(Some(observing), LeaderStream::step))))
    }

    async fn resign(
        &self,
        request: Request<ResignRequest>,
    ) -> Result<Answer<ResignResponse>, Status> {
        resign(&self.0, request).await.map(Answer::new).map_err(untyped)
    }
}

async fn campaign(
    member: &Arc<Member>,
    request: Request<CampaignRequest>,
) -> Result<CampaignResponse, Status> {
    let (client, request) = OwnClient::of(member, request);
    let lease = client.session(request.lease).await?;
    let prefix = prefix_of(&request.name);
    let taken = take_place(&client, &prefix, lease, request.value.clone()).await?;
    let waiting = WaitingCalls::new(client, taken.place);
    if taken.before.is_some_and(|before| before.value != request.value) {
        let said = waiting.place.write(&waiting.client, lease, request.value).await?;
        led(said.succeeded)?;
    }
    waiting.until(waiting.place.wait_for_turn(&waiting.client, &prefix)).await?;
    let (key, rev) = (waiting.place.key.clone(), waiting.place.made_at);
    waiting.done();
    let leader = Some(LeaderKey { name: request.name, key, rev, lease });
    Ok(CampaignResponse { header: Some(taken.header), leader })
}

async fn proclaim(
    member: &Arc<Member>,
    request: Request<ProclaimRequest>,
) -> Result<ProclaimResponse, Status> {
    let (client, request) = OwnClient::of(member, request);
    let (place, lease) = place_of(request.leader)?;
    let lease = client.session(lease).await?;
    let said = place.write(&client, lease, request.value).await?;
    led(said.succeeded)?;
    Ok(ProclaimResponse { header: said.header })
}

async fn resign(
    member: &Arc<Member>,
    request: Request<ResignRequest>,
) -> Result<ResignResponse, Status> {
    let (client, request) = OwnClient::of(member, request);
    let (place, lease) = place_of(request.leader)?;
    // Compat: etcd opens a session first, which grants a new lease if the caller gives none.
    client.session(lease).await?;
    let left = place.leave(&client).await?;
    Ok(ResignResponse { header: left.header })
}

/// Returns the queue key and the lease from the leader key in a request.
fn place_of(leader: Option<LeaderKey>) -> Result<(QueuePlace, i64), Status> {
    let leader = leader.ok_or_else(|| Status::unknown("\"leader\" field must be provided"))?;
    Ok((QueuePlace { key: leader.key, made_at: leader.rev }, leader.lease))
}

fn led(succeeded: bool) -> Result<(), Status> {
    if succeeded { Ok(()) } else { Err(Status::unknown("election: not leader")) }
}

/// A stream of an election's leaders and their values.
struct LeaderStream {
    end: StreamEnd,
    words: Words,
}

/// The successive leaders of one election, and their values.
struct Words {
    client: OwnClient,
    prefix: Vec<u8>,
    at: At,
}

enum At {
    /// The leader is unknown and must be looked up.
    Looking,
    /// There is no leader. Watches for the first candidate, which wins.
    Nobody(OwnWatch),
    /// Watches the leader's value until its key is deleted.
    Led(OwnWatch),
}

type ObserveStep = Option<(Result<LeaderResponse, Status>, Option<LeaderStream>)>;

impl LeaderStream {
    /// Returns the next item of the Observe stream. Compat: etcd ends the stream without an error
    /// when it cannot continue reading.
    async fn step(stream: Option<Self>) -> ObserveStep {
        let mut stream = stream?;
        tokio::select! {
            biased;
            end = stream.end.reached() => Some((Err(end), None)),
            said = stream.words.next() => said.ok().map(|said| (Ok(said), Some(stream))),
        }
    }
}

impl Words {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            match &mut self.at {
                At::Looking => {
                    let found = QueuePlace::turn(&self.client, &self.prefix).await?;
                    let at = found.header.revision;
                    let Some(kv) = found.first else {
                        self.at =
                            At::Nobody(QueuePlace::comers(&self.client, &self.prefix, at).await);
                        continue;
                    };
                    let said = LeaderResponse { header: Some(found.header), kv: Some(kv) };
                    return Ok(self.follow(said).await);
                }
                At::Nobody(comers) => {
                    let (mut header, event) = comers.next().await?;
                    if event.r#type != i32::from(EventType::Put) {
                        continue;
                    }
                    // A response may span several revisions; use the one that made the leader.
                    header.revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
                    let said = LeaderResponse { header: Some(header), kv: event.kv };
                    return Ok(self.follow(said).await);
                }
                At::Led(words) => {
                    let (header, event) = words.next().await?;
                    if event.r#type == i32::from(EventType::Delete) {
                        self.at = At::Looking;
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
        self.at = At::Led(self.client.watch(key, bytes::Bytes::new(), after).await);
        leader
    }
}
