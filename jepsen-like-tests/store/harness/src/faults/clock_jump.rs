//! Makes a member's wall clock jump forward and back.
//!
//! Invariant checked: a forward jump does not expire a lease, and a backward jump does not extend
//! one.
//!
//! Must not know: where a server reads the time.

use std::time::Duration;

use anyhow::{Result, ensure};
use proto::etcdserverpb as pb;
use services::etcdserverpb::lease_client::LeaseClient;
use tonic::transport::Channel;

use crate::pause::{self, pause};
use crate::process::{self, Member};

const YEAR_SECONDS: i64 = 365 * 24 * 3600;
/// The clock offsets that are applied in order. The last offset is behind the true time.
const SHIFTS_SECONDS: [i64; 4] = [3600, -3600, 20 * YEAR_SECONDS, -YEAR_SECONDS];
/// Each shift lasts longer than an election timeout.
const SHIFT_LASTS: Duration = Duration::from_millis(1500);
/// The TTL of a lease that outlasts the fault but is shorter than the smallest clock jump.
const LONG_TTL_SECONDS: i64 = 900;
/// The TTL of a lease that expires during the fault.
const SHORT_TTL_SECONDS: i64 = 6;
/// The time after the last jump within which the short lease must expire, even if an election
/// occurs.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Shifts the clock several times, sets it right again, and returns a description.
pub(super) async fn inject(member: &Member, findings: &mut Vec<String>) -> Result<String> {
    let name = member.flag("--name")?;
    ensure!(super::can_shift_clock(member), "{name} does not read its clock through libc");
    let mut leases = LeaseClient::new(process::dial(member.client_url()).await?);
    let grant = |ttl| pb::LeaseGrantRequest { ttl, id: 0 };
    let long = leases.lease_grant(grant(LONG_TTL_SECONDS)).await?.into_inner().id;
    let short = leases.lease_grant(grant(SHORT_TTL_SECONDS)).await?.into_inner().id;
    for shift in SHIFTS_SECONDS {
        member.shift_clock(shift)?;
        pause(SHIFT_LASTS).await;
        let ttl = time_to_live(&mut leases, long).await?;
        // Allow some slack above the TTL, because a new leader extends each lease by an election
        // timeout.
        if !(LONG_TTL_SECONDS / 2..=LONG_TTL_SECONDS + 60).contains(&ttl) {
            findings.push(format!(
                "With the clock of {name} shifted by {shift} s, a new lease of {LONG_TTL_SECONDS} \
                 s has {ttl} s left."
            ));
        }
    }
    let what = format!("A lease of {SHORT_TTL_SECONDS} s ends while the clock of {name} is behind");
    let expired = pause::until(&what, EXPIRY_TIMEOUT, async || {
        match time_to_live(&mut leases, short).await {
            Ok(-1) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    findings.extend(expired.await.err().map(|error| error.to_string()));
    member.shift_clock(0)?;
    Ok(format!("made the clock of {name} jump by hours and years"))
}

/// Returns a lease's remaining TTL in seconds, or -1 if it has expired.
async fn time_to_live(leases: &mut LeaseClient<Channel>, id: i64) -> Result<i64> {
    pause::until("reading a lease", EXPIRY_TIMEOUT, async || {
        let response = leases.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false });
        response.await.map(|it| it.into_inner().ttl).map_err(|status| status.to_string())
    })
    .await
}
