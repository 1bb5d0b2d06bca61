//! A client that calls the methods with which operators inspect and maintain a member.
//!
//! Keys, revisions and leaders are compared with the ledger, and hashes with those of the other
//! members. Other replicated state is compared with the serving member's, whose digest the ledger
//! checks. Measurements, such as the load, are checked only for their shape.
//!
//! Must not know: which faults are active.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use prost::Message;
use proto::admin::{self, repair};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::downgrade_request::DowngradeAction;
use proto::mvccpb::{Event, KeyValue};
use proto::status::EtcdError;
use server::methods::METHODS;
use store::{Reader, Revision};

use super::kv_model::check_revision;
use super::limits::lacks_a_report;
use super::rpc::{Retry, RpcClient, RpcReply, expect_equal, once};
use super::{SimLoad, ranges};
use crate::cluster::SimProcess;
use crate::features::Feature;
use crate::lease_book;

/// The statuses of gRPC's health service.
const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;
/// The features with which a disk can fail, or seem to hang.
const DISK_FAULTS: [Feature; 4] =
    [Feature::Crashes, Feature::DamagedDisks, Feature::FullDisks, Feature::SlowDisks];

pub(super) async fn run(load: Arc<SimLoad>, mut rpc: RpcClient) {
    let process = rpc.pin().await;
    let mut inspector = Inspector { rpc, process, downgrade_is_unknown: false };
    // A run with many faults ends before the first round does.
    for turn in inspector.rpc.dice.below(10).. {
        inspector.rpc.pause(300).await;
        if !load.goes_on().await {
            return;
        }
        inspector.process = inspector.rpc.pin().await;
        match turn % 10 {
            0 => inspector.check_status().await,
            1 => inspector.check_hashes().await,
            2 | 3 => inspector.check_alarms_and_leases().await,
            4 => inspector.defragment().await,
            5 => inspector.check_health().await,
            6 => inspector.check_reports().await,
            7 => inspector.check_sizes_and_upkeep().await,
            8 => inspector.replay(turn).await,
            _ => inspector.downgrade().await,
        }
        // The first call of a process parses all descriptors, which is slow.
        if turn == 10 {
            inspector.check_reflection().await;
        }
    }
}

struct Inspector {
    rpc: RpcClient,
    /// The process that is being inspected.
    process: Arc<SimProcess>,
    /// Whether a change of the downgrade had an unknown outcome, and may take effect at any time.
    downgrade_is_unknown: bool,
}

impl Inspector {
    fn reader(&self) -> &Reader {
        self.process.reader()
    }

    /// Calls a method with an empty request.
    async fn query<R: Message + Default>(&mut self, rpc: &'static str) -> RpcReply<R> {
        let reply = self.rpc.call(rpc, &(), Retry::Never).await;
        self.rpc.check_rejection(&reply, false);
        reply
    }

    async fn check_status(&mut self) {
        let reply = self.query::<pb::StatusResponse>("Maintenance/Status").await;
        self.rpc.check(&reply, |status| {
            let (ledger, header) =
                (self.rpc.world().ledger.lock(), status.header.unwrap_or_default());
            check_revision(&ledger, reply.local_floor, header.revision)?;
            if let Some(leader) = ledger.leader_of(status.raft_term).filter(|_| status.leader != 0)
            {
                expect_equal(status.leader, leader)?;
            }
            expect_equal(header.member_id, self.process.member.ids().member_id)
        });
    }

    /// Returns another member that has applied the log exactly up to `index`, as this member has.
    fn find_peer_at(&self, index: u64) -> Option<Arc<SimProcess>> {
        let cluster = &self.rpc.cluster;
        let mut all = (0..cluster.size()).filter_map(|member| cluster.process(member));
        let peer = all.find(|peer| {
            let is_other = !Arc::ptr_eq(peer, &self.process) && !peer.observer.is_disregarded();
            is_other && peer.reader().applied_index() == index
        });
        peer.filter(|_| self.reader().applied_index() == index)
    }

    async fn check_hashes(&mut self) {
        let index = self.reader().applied_index();
        let reply = self.query::<pb::HashResponse>("Maintenance/Hash").await;
        if let Some(Ok(hash)) = self.find_peer_at(index).map(|peer| peer.reader().hash()) {
            self.rpc.check(&reply, |response| expect_equal(response.hash, hash));
        }
        let index = self.reader().applied_index();
        let reply = self.query::<pb::HashKvResponse>("Maintenance/HashKV").await;
        if let Some(Ok(peer)) = self.find_peer_at(index).map(|it| it.reader().hash_kv(Revision(0)))
        {
            let expected = (peer.hash, peer.hash_revision.0, peer.compact_revision.0);
            self.rpc.check(&reply, |it| {
                expect_equal((it.hash, it.hash_revision, it.compact_revision), expected)
            });
        }
    }

    async fn check_alarms_and_leases(&mut self) {
        let since = self.rpc.world().ledger.lock().alarm_changes();
        let reply = self.query::<pb::AlarmResponse>("Maintenance/Alarm").await;
        self.rpc.check(&reply, |response| {
            self.rpc.world().ledger.lock().check_alarms(since, &response.alarms)
        });

        let index = self.reader().applied_index();
        let reply = self.query::<pb::LeaseLeasesResponse>("Lease/LeaseLeases").await;
        // A copy returns the list of its source.
        if self.reader().applied_index() == index && self.reader().follow_phase().is_writable() {
            self.rpc.check(&reply, |response| {
                let listed = response.leases.iter().map(|lease| lease.id).collect();
                expect_equal(listed, lease_book::ids(&self.reader().leases()))
            });
        }
    }

    async fn defragment(&mut self) {
        let compacted = self.reader().compacted_revision();
        let reply = self.query::<()>("Maintenance/Defragment").await;
        self.rpc.check(&reply, |()| {
            let removed = self.reader().physically_compacted_revision();
            ensure!(removed >= compacted, "rows are removed up to {removed} of {compacted}");
            Ok(())
        });
    }

    async fn downgrade(&mut self) {
        for (action, target) in
            [(DowngradeAction::Enable, Some("3.6.0")), (DowngradeAction::Cancel, None)]
        {
            let request = pb::DowngradeRequest { action: action.into(), version: "3.6".to_owned() };
            let reply = self.rpc.call::<()>("Maintenance/Downgrade", &request, Retry::Never).await;
            self.downgrade_is_unknown |= reply.is_unknown();
            let is_repeated = reply.is_rejected_with(EtcdError::DowngradeInProcess.message());
            self.rpc.check_rejection(&reply, is_repeated && target.is_some());
            if reply.result.is_ok() && !self.downgrade_is_unknown {
                let actual = self.reader().downgrade_target();
                self.rpc.check(&reply, |()| expect_equal(actual.as_deref(), target));
            }
        }
    }

    /// Checks that a member serves unless its disk has a fault, or it is in a move. A health
    /// response is encoded like the number that is its only field.
    async fn check_health(&mut self) {
        let check = self.query::<i32>("Health/Check").await;
        let list = self
            .query("Health/List")
            .await
            .map(|it: HealthList| it.statuses.get("").map_or(0, |it| it.status));
        let mut watch = self.rpc.open("Health/Watch", once(&())).await;
        let first = self.rpc.receive(&mut watch, Duration::from_secs(1)).await;
        let may_fail = self.rpc.world().delays_tasks()
            || self.rpc.world().has(Feature::Moves)
            || DISK_FAULTS.iter().any(|feature| self.rpc.world().has(*feature));
        for reply in [check, list].into_iter().chain(first.map(|first| watch.map(|_| first))) {
            self.rpc.check(&reply, |&status| {
                ensure!(
                    status == SERVING || (may_fail && status == NOT_SERVING),
                    "the status is {status}"
                );
                Ok(())
            });
        }
    }

    async fn check_reflection(&mut self) {
        for rpc in ["Reflection/ServerReflectionInfo", "ReflectionAlpha/ServerReflectionInfo"] {
            let request = ListServicesRequest { list_services: "*".to_owned() };
            let reply =
                self.rpc.call_encoded(rpc, request.encode_to_vec().into(), Retry::Always).await;
            self.rpc.check(&reply, |response| {
                let listed = String::from_utf8_lossy(response);
                let mut services = METHODS.iter().map(|method| method.service.name());
                // Each version of the reflection service lists only itself.
                let missing =
                    services.find(|it| !it.contains("reflection") && !listed.contains(it));
                expect_equal(missing, None)
            });
        }
    }

    async fn check_reports(&mut self) {
        let process = Arc::clone(&self.process);
        let members =
            || BTreeSet::from_iter(process.consensus().members().iter().map(|it| it.id.0));
        let before = members();
        let reply = self.query::<admin::OverviewResponse>("Admin/Overview").await;
        self.rpc.check(&reply, |overview| {
            let listed = overview.members.iter().filter_map(|it| Some(it.member.as_ref()?.id));
            let listed = BTreeSet::from_iter(listed);
            ensure!(members() != before || listed == before, "it lists {listed:x?} of {before:x?}");
            let is_described =
                |it: &admin::MemberOverview| it.health.is_some() == it.error.is_empty();
            ensure!(
                overview.members.iter().all(is_described),
                "a member lacks a report and an error"
            );
            Ok(())
        });
        let reply = self.query::<admin::LoadResponse>("Admin/Load").await;
        self.rpc.check(&reply, |load| {
            let dimensions = BTreeSet::from_iter(load.tables.iter().map(|table| &table.by));
            ensure!(dimensions.len() == load.tables.len(), "the members' tables are not merged");
            Ok(())
        });
        let reply = self.query::<admin::HistoryResponse>("Admin/History").await;
        self.rpc.check(&reply, |admin::HistoryResponse { samples }| {
            let is_ordered =
                samples.is_sorted_by(|a, b| a.age_ms >= b.age_ms && a.syncs <= b.syncs);
            ensure!(is_ordered, "the samples are out of order");
            expect_equal(samples.last().map(|sample| sample.age_ms), Some(0))
        });
    }

    async fn check_sizes_and_upkeep(&mut self) {
        let request = admin::SizesRequest { prefix: "r".into() };
        let reply = self.rpc.call("Admin/Sizes", &request, Retry::Never).await;
        self.rpc.check(&reply, |sizes: &admin::SizesResponse| {
            let bytes = sizes.prefixes.iter().map(|size| size.live_bytes).sum();
            ranges::check_bytes(&self.rpc.world().ledger.lock(), reply.local_floor, bytes)
        });
        let first = self.reader().follow_state().sequence;
        let reply = self.query::<admin::FollowResponse>("Admin/Follow").await;
        self.rpc.check(&reply, |status| {
            check_revision(&self.rpc.world().ledger.lock(), reply.local_floor, status.revision)?;
            let (state, now) =
                (status.state.clone().unwrap_or_default(), self.reader().follow_state());
            ensure!((first..=now.sequence).contains(&state.sequence), "{state:?} is not current");
            ensure!(state.sequence < now.sequence || state.epoch == now.epoch, "{state:?} differs");
            ensure!(
                self.rpc.world().has(Feature::Moves) || state == Default::default(),
                "got {state:?}"
            );
            Ok(())
        });
        let before = self.reader().repair();
        let reply = self.rpc.call("Admin/RepairReset", &(), Retry::Never).await;
        self.rpc.check(&reply, |reset: &admin::RepairResetResponse| {
            let has_changed = self.reader().repair() != before;
            let had_failed = before.is_some_and(|it| it.state() == repair::State::Failed);
            ensure!(has_changed || !(had_failed || reset.was_failed), "no repair was reset");
            Ok(())
        });
    }

    /// Replays a write as the next revision. That must fail if another write comes first.
    async fn replay(&mut self, turn: usize) {
        let next = self.rpc.world().ledger.lock().newest() + 1;
        let kv = KeyValue {
            key: format!("copied{turn}/{:x}", self.process.member.ids().cluster_id).into(),
            create_revision: next,
            mod_revision: next,
            version: 1,
            ..Default::default()
        };
        let events = vec![Event { kv: Some(kv.clone()), ..Default::default() }];
        let request = admin::ReplayRequest { events };
        let reply = self.rpc.call::<()>("Admin/Replay", &request, Retry::Never).await;
        let ledger = self.rpc.world().ledger.lock();
        let stored = ledger.versions(&kv.key);
        if reply.is_rejected_with(EtcdError::HistoryDiffers.message()) {
            self.rpc.check_rejection(&reply, stored.is_empty() && ledger.newest() >= next);
        } else if reply.is_rejected_with(EtcdError::NotPrimary.message()) {
            self.rpc
                .check_rejection(&reply, stored.is_empty() && self.rpc.cluster.source.is_some());
        } else if !lacks_a_report(&reply) {
            self.rpc.check(&reply, |()| expect_equal(stored, std::slice::from_ref(&kv)));
        }
    }
}

/// `grpc.health.v1.HealthListResponse`, which the crate of the health service lacks.
#[derive(Message)]
struct HealthList {
    #[prost(btree_map = "string, message", tag = "1")]
    statuses: BTreeMap<String, HealthListEntry>,
}

#[derive(PartialEq, Message)]
struct HealthListEntry {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// The `ServerReflectionRequest` that lists the services, in both versions of the protocol.
#[derive(Message)]
struct ListServicesRequest {
    #[prost(string, tag = "7")]
    list_services: String,
}
