//! `lease grant | revoke | timetolive | list | keep-alive`.
//!
//! Must not know: how the server tracks the expiry of leases.

use std::time::Duration;

use clap::{Args, Subcommand};
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use services::etcdserverpb::lease_client::LeaseClient;
use tokio::sync::mpsc;
use tonic::Status;

use super::global::Global;
use super::range::parse_lease_id;
use super::show::{self, Output, Table, text};
use crate::catalogue::Id;
use crate::wire::Wire;
use crate::{CalledAs, ToolError};

/// The subcommands of `lease`.
#[derive(Debug, Subcommand)]
pub(crate) enum LeaseVerb {
    /// Create a lease that expires after TTL seconds.
    Grant(Grant),
    /// Revoke a lease; its keys are deleted.
    Revoke(LeaseIdArg),
    /// Show the remaining time to live of a lease.
    Timetolive(TimeToLive),
    /// List the leases.
    List,
    /// Renew a lease until interrupted.
    KeepAlive(KeepAlive),
}

/// Options of `lease grant`.
#[derive(Debug, Args)]
pub(crate) struct Grant {
    /// Time to live in seconds.
    #[arg(allow_negative_numbers = true)]
    ttl: i64,
}

/// The argument of commands that take a lease ID.
#[derive(Debug, Args)]
pub(crate) struct LeaseIdArg {
    /// The lease's ID, in hexadecimal.
    #[arg(value_parser = parse_lease_id)]
    id: i64,
}

/// Options of `lease timetolive`.
#[derive(Debug, Args)]
pub(crate) struct TimeToLive {
    #[command(flatten)]
    lease: LeaseIdArg,
    /// Also show the attached keys.
    #[arg(long)]
    keys: bool,
}

/// Options of `lease keep-alive`.
#[derive(Debug, Args)]
pub(crate) struct KeepAlive {
    #[command(flatten)]
    lease: LeaseIdArg,
    /// Renew the lease once and exit.
    #[arg(long)]
    once: bool,
}

pub(crate) async fn run(global: &Global, lease: LeaseVerb) -> Result<(), ToolError> {
    let wire = global.channel().await?;
    let mut client = LeaseClient::new(wire.clone());
    let output = &global.output;
    match lease {
        LeaseVerb::Grant(grant) => {
            let request = LeaseGrantRequest { ttl: grant.ttl, id: 0 };
            let response = client.lease_grant(request).await?.into_inner();
            output.show_line(&response, || {
                format!("lease {:016x} granted with TTL({}s)", response.id, response.ttl)
            })
        }
        LeaseVerb::Revoke(lease) => {
            let request = LeaseRevokeRequest { id: lease.id };
            let response = client.lease_revoke(request).await?.into_inner();
            output.show_line(&response, || format!("lease {:016x} revoked", lease.id))
        }
        LeaseVerb::Timetolive(options) => {
            let request = LeaseTimeToLiveRequest { id: options.lease.id, keys: options.keys };
            let response = client.lease_time_to_live(request).await?.into_inner();
            output.show_line(&response, || time_to_live_text(output, &response, options.keys))?;
            if response.ttl < 0 { expired_lease_result(global.invoked_as) } else { Ok(()) }
        }
        LeaseVerb::List => {
            let response = client.lease_leases(LeaseLeasesRequest {}).await?.into_inner();
            list(output, &mut client, &response).await
        }
        LeaseVerb::KeepAlive(keep) => keep_alive(global, wire, &keep).await,
    }
}

fn time_to_live_text(output: &Output, response: &LeaseTimeToLiveResponse, keys: bool) -> String {
    if response.ttl < 0 {
        return format!("lease {:016x} already expired", response.id);
    }
    let mut text = format!(
        "lease {:016x} granted with TTL({}s), remaining({}s)",
        response.id, response.granted_ttl, response.ttl
    );
    if keys {
        let keys = response
            .keys
            .iter()
            .map(|key| if output.is_table() { output.cell(key) } else { text::safe_lines(key) });
        text.push_str(&format!(", attached keys([{}])", keys.collect::<Vec<_>>().join(" ")));
    }
    text
}

async fn list(
    output: &Output,
    client: &mut LeaseClient<Wire>,
    response: &LeaseLeasesResponse,
) -> Result<(), ToolError> {
    let mut table = Table::new(&["LEASE", "TTL", "REMAINING", "KEYS"]);
    if output.is_table() {
        for lease in &response.leases {
            let request = LeaseTimeToLiveRequest { id: lease.id, keys: true };
            let details = client.lease_time_to_live(request).await?.into_inner();
            let remaining =
                if details.ttl < 0 { "expired".into() } else { format!("{}s", details.ttl) };
            let cells =
                [format!("{}s", details.granted_ttl), remaining, details.keys.len().to_string()];
            table.row(std::iter::once(format!("{:016x}", lease.id)).chain(cells).collect());
        }
    }
    output.show(
        response,
        || {
            let mut text = format!("found {} leases\n", response.leases.len());
            response.leases.iter().for_each(|lease| text.push_str(&format!("{:016x}\n", lease.id)));
            text.into()
        },
        || table.text("no leases"),
    )
}

async fn keep_alive(global: &Global, wire: Wire, options: &KeepAlive) -> Result<(), ToolError> {
    let id = options.lease.id;
    let mut renewal = Renewal::start(wire, id).await?;
    loop {
        let response = renewal.renew_once().await?;
        if response.ttl <= 0 {
            if options.once {
                return Err(
                    tonic::Status::not_found("etcdserver: requested lease not found").into()
                );
            }
            show::line(format!("lease {id:016x} expired or revoked."))?;
            return expired_lease_result(global.invoked_as);
        }
        global.output.show_line(&response, || {
            format!("lease {id:016x} keepalived with TTL({})", response.ttl)
        })?;
        if options.once {
            return Ok(());
        }
        tokio::time::sleep(renewal_interval(response.ttl)).await;
    }
}

/// Returns the result of a command that has already reported that its lease no longer exists.
///
/// Compat: etcdctl exits with 0 in this case, and scripts that invoke Engram as `etcdctl` may rely
/// on that.
fn expired_lease_result(invoked_as: CalledAs) -> Result<(), ToolError> {
    match invoked_as {
        CalledAs::Engram => Err(ToolError::Verdict(1)),
        CalledAs::Etcdctl(_) | CalledAs::Etcdutl(_) => Ok(()),
    }
}

/// Returns the interval between renewals: a third of the TTL, which leaves two more attempts before
/// the lease expires.
fn renewal_interval(ttl_s: i64) -> Duration {
    Duration::from_millis(u64::try_from(ttl_s).unwrap_or(1).saturating_mul(1000) / 3)
}

/// Renews one lease on a keep-alive stream, which is reopened when its token or its endpoint fails.
pub(crate) struct Renewal {
    wire: Wire,
    id: i64,
    stream: KeepAliveStream,
}

/// An open keep-alive stream.
struct KeepAliveStream {
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    responses: tonic::Streaming<LeaseKeepAliveResponse>,
    /// Whether the request that opened the stream still awaits its response. If so, the next
    /// renewal sends no new request.
    has_pending_request: bool,
}

impl Renewal {
    /// Opens the keep-alive stream and sends the first renewal.
    pub(crate) async fn start(wire: Wire, id: i64) -> Result<Self, ToolError> {
        let stream = wire.call_with_retry(async || KeepAliveStream::open(&wire, id).await).await?;
        Ok(Self { wire, id, stream })
    }

    /// Renews the lease once. A TTL of 0 in the response means that the lease no longer exists.
    pub(crate) async fn renew_once(&mut self) -> Result<LeaseKeepAliveResponse, ToolError> {
        let (wire, id, stream) = (&self.wire, self.id, &mut self.stream);
        let mut is_new = true;
        let renew = async || {
            if !std::mem::take(&mut is_new) {
                *stream = KeepAliveStream::open(wire, id).await?;
            }
            stream.renew(id).await
        };
        Ok(wire.call_with_retry(renew).await?)
    }

    /// Keeps renewing the lease until it no longer exists or a renewal fails, and returns that
    /// error.
    pub(crate) async fn keep_renewing(mut self) -> ToolError {
        loop {
            match self.renew_once().await {
                Ok(response) if response.ttl > 0 => {
                    tokio::time::sleep(renewal_interval(response.ttl)).await
                }
                Ok(_) => return session_expired_error(),
                Err(error) => return error,
            }
        }
    }
}

impl KeepAliveStream {
    async fn open(wire: &Wire, id: i64) -> Result<Self, Status> {
        let (requests, outgoing) = mpsc::channel(1);
        requests.send(LeaseKeepAliveRequest { id }).await.map_err(|_| stream_ended_error())?;
        let outgoing = tokio_stream::wrappers::ReceiverStream::new(outgoing);
        let mut client = LeaseClient::new(wire.clone());
        let responses = client.lease_keep_alive(outgoing).await?.into_inner();
        Ok(Self { requests, responses, has_pending_request: true })
    }

    async fn renew(&mut self, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
        if !std::mem::take(&mut self.has_pending_request) {
            // A send error is ignored, because reading from a closed stream returns the actual
            // reason.
            let _ = self.requests.send(LeaseKeepAliveRequest { id }).await;
        }
        self.responses.message().await?.ok_or_else(stream_ended_error)
    }
}

fn stream_ended_error() -> Status {
    Status::unavailable("the keep-alive stream ended")
}

fn session_expired_error() -> ToolError {
    ToolError::new(Id::SessionLost, "session expired")
}
