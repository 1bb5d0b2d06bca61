//! The support level of each RPC, and the tests that show it.
//!
//! Invariant: the table lists exactly the methods that the server routes; a test compares them.

use engram_server::methods::Service;

use crate::support::{SupportClaim, better, partly, same};

/// Engram's support for one RPC.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RpcSupport {
    pub(crate) service: Service,
    pub(crate) name: &'static str,
    pub(crate) support: SupportClaim,
}

const fn rpc(service: Service, name: &'static str, support: SupportClaim) -> RpcSupport {
    RpcSupport { service, name, support }
}

const DIFF: &str = "suite diff";
const AUTH: &str = "suite auth";
const GATEWAY: &str = "suite gateway";
const ETCDCTL: &str = "suite etcdctl";
const SNAPSHOTS: &str = "suite snapshots";
const DRILLS: &str = "suite drills";
const BAD_INPUT: &str = "suite bad-input";
const REFLECTED: &str = "services/listeners::grpc_reflection_lists_services_and_descriptors";
const HEALTHY: &str = "services/listeners::grpc_health_check_and_list_succeed";
const LOCKED: &str = "services/coordination::a_lock_is_held_by_one_client_at_a_time";
const LED: &str = "services/coordination::an_election_leader_can_proclaim_a_value_and_resign";
const LEARNED: &str =
    "services/members::a_learner_added_through_a_follower_serves_only_local_reads_until_promoted";
const REJECTED: &str = "services/members::membership_errors_have_etcd_messages_and_codes";

/// All RPCs. The tests of each are listed with the strongest evidence first.
#[rustfmt::skip]
pub(crate) const RPCS: &[RpcSupport] = &[
    rpc(Service::Kv, "Range", same(&[DIFF, GATEWAY, ETCDCTL, AUTH])),
    rpc(Service::Kv, "RangeStream", better(
        "with a sort target and no order the range is sorted as a whole; etcd sorts \
         each chunk by the target, and then skips or repeats keys",
        &[DIFF, AUTH, "services/kv::a_range_stream_with_a_sort_target_is_sorted_across_chunks"])),
    rpc(Service::Kv, "Put", same(&[DIFF, GATEWAY, ETCDCTL, AUTH])),
    rpc(Service::Kv, "DeleteRange", same(&[DIFF, GATEWAY, ETCDCTL, AUTH])),
    rpc(Service::Kv, "Txn", partly(
        "nesting ends at 32 levels; better: a put that keeps what the same transaction deleted \
         does not crash the member",
        &[DIFF, GATEWAY, ETCDCTL, AUTH])),
    rpc(Service::Kv, "Compact",
        same(&[DIFF, GATEWAY, ETCDCTL, "services/kv::compaction_hides_old_revisions"])),
    rpc(Service::Watch, "Watch", better(
        "ends within a second when its user loses read permission",
        &[DIFF, GATEWAY, ETCDCTL,
          "services/watch::requests_on_one_watch_stream_are_handled_in_order",
          "services/auth_advisories::a_watch_is_canceled_within_a_second_of_losing_permission"])),
    rpc(Service::Lease, "LeaseGrant", same(&[DIFF, GATEWAY, ETCDCTL, AUTH])),
    rpc(Service::Lease, "LeaseRevoke", same(&[DIFF, GATEWAY, ETCDCTL, AUTH])),
    rpc(Service::Lease, "LeaseKeepAlive", same(&[DIFF, GATEWAY, ETCDCTL, AUTH])),
    rpc(Service::Lease, "LeaseTimeToLive", better(
        "the remaining TTL survives elections and restarts; etcd needs a feature gate for that",
        &[DIFF, GATEWAY, ETCDCTL, AUTH,
          "services/lease::a_leases_remaining_ttl_survives_a_leader_change"])),
    rpc(Service::Lease, "LeaseLeases", same(&[DIFF, GATEWAY, ETCDCTL, AUTH])),
    rpc(Service::Cluster, "MemberAdd", same(&[LEARNED, REJECTED, DRILLS, ETCDCTL])),
    rpc(Service::Cluster, "MemberRemove", same(&[
        "services/members::a_removed_leader_transfers_leadership_first_and_its_attributes_are_deleted",
        "services/members::a_follower_can_remove_itself_and_is_notified", DRILLS, ETCDCTL])),
    rpc(Service::Cluster, "MemberUpdate", better(
        "invalid or missing peer URLs are rejected",
        &[REJECTED, ETCDCTL, "suite ctl"])),
    rpc(Service::Cluster, "MemberList",
        same(&[ETCDCTL, "services/maintenance::the_member_list_names_this_member", LEARNED])),
    rpc(Service::Cluster, "MemberPromote", same(&[LEARNED, REJECTED, DRILLS, ETCDCTL])),
    rpc(Service::Maintenance, "Alarm", better(
        "CORRUPT is raised within an election timeout, by continuous comparison",
        &["services/maintenance::alarms_are_set_listed_and_cleared", AUTH, GATEWAY, ETCDCTL,
          "services/corruption::a_diverged_member_raises_a_corrupt_alarm_that_blocks_writes_until_cleared"])),
    rpc(Service::Maintenance, "Status",
        same(&[ETCDCTL, "services/maintenance::status_returns_the_fields_that_clients_parse"])),
    rpc(Service::Maintenance, "Defragment", better(
        "does not block reads or writes",
        &[GATEWAY, ETCDCTL, "services/maintenance::defragment_has_no_header"])),
    rpc(Service::Maintenance, "Hash", better(
        "equal on members with the same last entry; etcd's covers its whole file",
        &["services/snapshot::all_members_return_the_same_hash"])),
    rpc(Service::Maintenance, "HashKV", same(&[DIFF, GATEWAY, ETCDCTL, AUTH])),
    rpc(Service::Maintenance, "Snapshot",
        same(&[SNAPSHOTS, ETCDCTL, "services/snapshot::a_snapshot_is_a_valid_etcd_database_with_history_leases_and_members"])),
    rpc(Service::Maintenance, "MoveLeader", same(&[
        "services/maintenance::leadership_moves_to_the_named_member",
        "services/maintenance::move_leader_rejects_an_unknown_target", DRILLS, ETCDCTL])),
    rpc(Service::Maintenance, "Downgrade", partly(
        "`ENABLE` is recorded and shown by Status; no version changes, as the files are not \
         etcd's. To go back to etcd, use a snapshot",
        &["services/members::a_downgrade_can_be_validated_enabled_and_cancelled", ETCDCTL])),
    rpc(Service::Auth, "AuthEnable", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "AuthDisable", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "AuthStatus",
        same(&[AUTH, ETCDCTL, GATEWAY, "services/auth::auth_status_is_available_without_credentials"])),
    rpc(Service::Auth, "Authenticate", better(
        "an unknown user takes as long as a wrong password",
        &[AUTH, ETCDCTL, GATEWAY, "services/auth::authenticate_returns_a_valid_token_for_the_correct_password"])),
    rpc(Service::Auth, "UserAdd", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "UserGet", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "UserList", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "UserDelete", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "UserChangePassword", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "UserGrantRole", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "UserRevokeRole", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "RoleAdd", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "RoleGet", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "RoleList", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "RoleDelete", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "RoleGrantPermission", same(&[AUTH, ETCDCTL])),
    rpc(Service::Auth, "RoleRevokePermission", same(&[AUTH, ETCDCTL])),
    rpc(Service::Lock, "Lock", same(&[LOCKED,
        "services/coordination::revoking_the_holders_lease_passes_the_lock_to_the_next_waiter"])),
    rpc(Service::Lock, "Unlock", same(&[LOCKED, GATEWAY])),
    rpc(Service::Election, "Campaign", same(&[LED])),
    rpc(Service::Election, "Proclaim", same(&[LED])),
    rpc(Service::Election, "Leader", same(&[LED, GATEWAY])),
    rpc(Service::Election, "Observe",
        same(&["services/coordination::observe_reports_every_leader_and_proclaimed_value"])),
    rpc(Service::Election, "Resign", same(&[LED])),
    rpc(Service::Health, "Check", same(&[HEALTHY, GATEWAY, BAD_INPUT])),
    rpc(Service::Health, "List", same(&[HEALTHY, GATEWAY])),
    rpc(Service::Health, "Watch", same(&[HEALTHY, BAD_INPUT])),
    rpc(Service::Reflection, "ServerReflectionInfo",
        better("etcd has none", &[REFLECTED])),
    rpc(Service::ReflectionAlpha, "ServerReflectionInfo",
        better("etcd has none", &[REFLECTED])),
];

#[cfg(test)]
mod tests {
    use engram_server::methods::{METHODS, Service};

    use super::RPCS;

    #[test]
    fn the_page_lists_every_method_that_the_server_routes() {
        let listed: Vec<_> = RPCS.iter().map(|rpc| (rpc.service, rpc.name)).collect();
        let routed: Vec<_> = METHODS
            .iter()
            .filter(|method| method.service != Service::Admin)
            .map(|method| (method.service, method.name))
            .collect();
        assert_eq!(listed, routed);
    }
}
