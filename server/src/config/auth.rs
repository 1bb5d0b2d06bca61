//! The flags of authentication: the kind and lifetime of tokens, and the cost of password hashes.

use std::time::Duration;

use super::values::Values;
use super::{AuthTokenOptions, ConfigError};

/// The default lifetime of a JWT. *Source*: etcd.
const AUTH_TOKEN_TTL_S_DEFAULT: u64 = 300;
/// The valid range of bcrypt costs. Other values fall back to the default. *Source*: etcd.
const BCRYPT_COSTS: std::ops::RangeInclusive<u64> = 4..=31;
const BCRYPT_COST_DEFAULT: u32 = 10;

pub(super) fn auth_token(
    values: &Values<'_>,
    warnings: &mut Vec<String>,
) -> Result<AuthTokenOptions, ConfigError> {
    AuthTokenOptions::read(values.text("auth-token"), warnings)
        .map_err(|error| ConfigError::unusable(error.to_string()))
}

pub(super) fn auth_token_ttl(seconds: u64) -> Duration {
    Duration::from_secs(if seconds == 0 { AUTH_TOKEN_TTL_S_DEFAULT } else { seconds })
}

pub(super) fn bcrypt_cost(given: u64, warnings: &mut Vec<String>) -> u32 {
    match u32::try_from(given) {
        Ok(cost) if BCRYPT_COSTS.contains(&given) => cost,
        _ => {
            warnings.push(format!(
                "use default bcrypt cost instead of the invalid given cost: {given} is not within \
                 {} and {}",
                BCRYPT_COSTS.start(),
                BCRYPT_COSTS.end()
            ));
            BCRYPT_COST_DEFAULT
        }
    }
}
