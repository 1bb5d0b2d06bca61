//! Tests that the server deletes or releases only what it has examined.

use super::*;
use crate::controllers::service_leaks::UnusedPorts;

#[tokio::test]
async fn update_from_a_stale_cache_does_not_release_the_address_of_a_live_service() {
    let (storage, api, other) = Api::pair().await;
    let with_address = |address: &str| {
        let mut service = service("a", "ClusterIP");
        service["spec"]["clusterIP"] = address.into();
        service
    };
    api.create("services", with_address("10.0.0.5")).await.expect("created");
    api.sync("services").await;
    storage.hold(true);
    other.delete("services a", DeleteOptions::default()).await.expect("deleted");
    other.create("services", with_address("10.0.0.6")).await.expect("created again");
    api.update("services a", with_address("10.0.0.6")).await.expect("nothing changes");
    assert!(storage.get("/ipaddresses/10.0.0.6").await.expect("read").stored.is_some());
}

#[tokio::test]
async fn repair_leaves_a_node_port_that_a_deletion_is_about_to_release() {
    let (storage, api, other) = Api::pair().await;
    api.create("services", service("a", "NodePort")).await.expect("created");
    let mut unused = UnusedPorts::default();
    for _ in 0..3 {
        unused.pass(&other.registry).await.expect("the pass succeeds");
    }
    let repair = async {
        other.sync("services").await;
        let before = storage.current_revision().await;
        unused.pass(&other.registry).await.expect("the pass succeeds");
        assert_eq!(storage.current_revision().await, before);
    };
    let delete = api.delete("services a", DeleteOptions::default());
    storage.interrupt("/ranges/", delete, repair).await.expect("deleted");
}
