//! Tests the replay of a primary's revisions to its source.

use std::sync::Arc;
use std::time::Duration;

use proto::admin::follow_request::Action;
use proto::etcdserverpb::DeleteRangeRequest;
use raft_proto::log::command::Request;
use store::Revision;
use tokio::time::timeout;

use crate::source::{MemoryStore, MockSource, pass};
use crate::standby::Standby;

const DELAY: Duration = Duration::from_millis(2500);

async fn switch() -> (Arc<MockSource>, Standby) {
    let source = MockSource::new(1);
    let primary = Standby::seeded(source.dialer(1)).await;
    primary.command(Action::Switch, true).await.expect("switched");
    (source, primary)
}

fn create_and_delete(store: &MemoryStore) {
    store.put("brief", 1);
    let deletion = DeleteRangeRequest { key: "brief".into(), ..Default::default() };
    store.apply(Request::DeleteRange(deletion)).expect("deleted");
}

fn assert_equal_histories(source: &MockSource, primary: &Standby) {
    let hash = |store: &MemoryStore| store.reader().hash_kv(Revision(0)).expect("memory works");
    assert_eq!(hash(&source.members[0]), hash(&primary.store));
    assert_eq!(primary.state().alarm, "");
}

#[tokio::test(start_paused = true)]
async fn late_replay_of_a_creation_does_not_bring_back_the_deleted_key() {
    let (source, primary) = switch().await;
    create_and_delete(&primary.store);
    *source.next_txn_delay.lock() = Some(DELAY);
    primary.run().await;
    assert_equal_histories(&source, &primary);
}

#[tokio::test(start_paused = true)]
async fn new_leader_waits_for_a_creation_that_its_predecessor_has_sent() {
    for is_overtaken in [false, true] {
        let (source, primary) = switch().await;
        primary.run().await;
        if is_overtaken {
            primary.store.put("precious", 2);
            *source.is_next_txn_overtaken.lock() = true;
        }
        create_and_delete(&primary.store);
        let predecessor = async {
            pass(DELAY).await;
            source.members[0].put("brief", 1);
        };
        tokio::join!(primary.run(), predecessor);
        assert_equal_histories(&source, &primary);
    }
}

#[tokio::test(start_paused = true)]
async fn replay_without_a_failure_waits_only_for_the_fence() {
    let (source, primary) = switch().await;
    create_and_delete(&primary.store);
    create_and_delete(&primary.store);
    timeout(Duration::from_secs(4), primary.run()).await.expect_err("it keeps running");
    assert_equal_histories(&source, &primary);
}
