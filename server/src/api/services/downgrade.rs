//! Maintenance.Downgrade, which etcd operators call before they roll back by one minor version.
//!
//! The downgrade job is recorded in the state and reported by Status. It has no other effect: the
//! data files are in Engram's own format, and migrating back to etcd is done with a snapshot.

use proto::etcdserverpb::downgrade_request::DowngradeAction;
use proto::etcdserverpb::{DowngradeRequest, DowngradeResponse};
use proto::status::EtcdError;
use raft_proto::log::{Downgrade, command};
use tonic::Status;

use super::status::status;
use crate::member::Member;

/// The major and minor number of the cluster version.
const CLUSTER_VERSION: (u64, u64) = (3, 7);

/// Handles a downgrade request that has already been authorized.
pub(crate) async fn downgrade(
    member: &Member,
    request: &DowngradeRequest,
) -> Result<DowngradeResponse, Status> {
    match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate) => {
            check_target(&request.version).map_err(status)?;
            if member.reader().downgrade_target().is_some() {
                return Err(status(EtcdError::DowngradeInProcess));
            }
        }
        Ok(DowngradeAction::Enable) => {
            let target_version = check_target(&request.version).map_err(status)?;
            record_downgrade(member, Downgrade { enabled: true, target_version }).await?;
        }
        // Compat: cancelling without an active downgrade succeeds; etcd only logs a warning.
        Ok(DowngradeAction::Cancel) => record_downgrade(member, Downgrade::default()).await?,
        Err(_) => return Err(Status::unknown("etcdserver: unknown method")),
    }
    let (major, minor) = CLUSTER_VERSION;
    let version = format!("{major}.{minor}");
    Ok(DowngradeResponse { header: Some(member.header()), version })
}

async fn record_downgrade(member: &Member, downgrade: Downgrade) -> Result<(), Status> {
    member.propose_fenced(command::Request::Downgrade(downgrade), 0).await?;
    Ok(())
}

/// Checks that the target is exactly one minor version lower, and returns it as etcd reports it,
/// with patch version 0.
fn check_target(version: &str) -> Result<String, EtcdError> {
    let format_error = EtcdError::WrongDowngradeVersionFormat;
    let release = version.split(['-', '+']).next().unwrap_or_default();
    let numbers: Vec<u64> = release
        .split('.')
        .map(|number| number.parse().map_err(|_| format_error))
        .collect::<Result<_, _>>()?;
    let (&[major, minor] | &[major, minor, _]) = &numbers[..] else { return Err(format_error) };
    if (major, minor.saturating_add(1)) != CLUSTER_VERSION {
        return Err(EtcdError::InvalidDowngradeTargetVersion);
    }
    Ok(format!("{major}.{minor}.0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_cluster_version_constants_agree() {
        let (major, minor) = CLUSTER_VERSION;
        assert_eq!(crate::version::CLUSTER_VERSION, format!("{major}.{minor}.0"));
    }

    #[test]
    fn a_downgrade_target_must_be_exactly_one_minor_version_lower() {
        for good in ["3.6", "3.6.0", "3.6.1", "3.6.1-rc.0"] {
            assert_eq!(check_target(good), Ok("3.6.0".to_owned()), "{good}");
        }
        for bad in ["", "x", "3", "3.6.1.2", "v3.6.0", "3.", "-1.6"] {
            assert_eq!(check_target(bad), Err(EtcdError::WrongDowngradeVersionFormat), "{bad}");
        }
        for other in ["3.5.0", "3.7", "4.6", "3.18446744073709551615"] {
            let result = check_target(other);
            assert_eq!(result, Err(EtcdError::InvalidDowngradeTargetVersion), "{other}");
        }
    }
}
