//! The intervals and timeouts of Raft and of gRPC keepalive, with etcd's checks and messages.

use std::time::Duration;

use super::ConfigError;
use super::values::Values;
use crate::limits::ELECTION_TIMEOUT_MS_MAX;

pub(super) struct Timing {
    pub(super) heartbeat: Duration,
    pub(super) election: Duration,
}

impl Timing {
    pub(super) fn read(values: &Values<'_>) -> Result<Self, ConfigError> {
        let heartbeat = values.number("heartbeat-interval");
        let election = values.number("election-timeout");
        let wrong = |text: String| Err(ConfigError::unusable(text));
        if heartbeat == 0 {
            return wrong("--heartbeat-interval must be >0 (set to 0ms)".to_owned());
        }
        if election == 0 {
            return wrong("--election-timeout must be >0 (set to 0ms)".to_owned());
        }
        if heartbeat.saturating_mul(5) > election {
            return wrong(format!(
                "--election-timeout[{election}ms] should be at least as 5 times as \
                 --heartbeat-interval[{heartbeat}ms]"
            ));
        }
        if election > ELECTION_TIMEOUT_MS_MAX {
            return wrong(format!(
                "--election-timeout[{election}ms] is too long, and should be set less than \
                 {ELECTION_TIMEOUT_MS_MAX}ms"
            ));
        }
        Ok(Timing {
            heartbeat: Duration::from_millis(heartbeat),
            election: Duration::from_millis(election),
        })
    }
}

/// The minimum interval between client pings if the flag is 0. *Source*: grpc-go's default, which
/// applies because etcd then sets nothing.
const PING_MIN_TIME_UNSET: Duration = Duration::from_secs(5 * 60);

/// The minimum interval between server pings. *Source*: grpc-go.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(1);

pub(super) fn keepalive_min_time(values: &Values<'_>) -> Duration {
    let given = Some(values.duration("grpc-keepalive-min-time"));
    given.filter(not_zero).unwrap_or(PING_MIN_TIME_UNSET)
}

/// Returns the keepalive interval. Compat: a zero interval or a zero timeout disables keepalive.
pub(super) fn keepalive_interval(values: &Values<'_>) -> Option<Duration> {
    let interval = Some(values.duration("grpc-keepalive-interval")).filter(not_zero)?;
    not_zero(&values.duration("grpc-keepalive-timeout")).then(|| interval.max(PING_INTERVAL_MIN))
}

pub(super) fn not_zero(duration: &Duration) -> bool {
    !duration.is_zero()
}
