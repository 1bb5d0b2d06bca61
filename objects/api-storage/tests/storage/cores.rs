//! Tests that connections and threads follow the number of cores.

use std::collections::HashSet;
use std::thread;

use engram_api_storage::cache::map_in_parallel;
use tokio::net::TcpListener;

use super::*;

fn count_cores() -> usize {
    thread::available_parallelism().expect("a number of cores").get()
}

#[tokio::test]
async fn calls_to_one_endpoint_use_a_connection_for_each_core() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let storage = storage(&[listener.local_addr().expect("an address").to_string()]);
    let calls = futures::future::join_all((0..8).map(|_| storage.get("/a")));
    // The sockets stay open and silent, so the storage has no reason to reconnect.
    let mut sockets = Vec::new();
    let accept = async {
        while sockets.len() < count_cores().min(8) {
            sockets.push(listener.accept().await.expect("a connection"));
        }
    };
    tokio::select! {
        () = accept => {}
        _ = calls => panic!("the calls have used too few connections"),
    }
}

#[test]
fn many_objects_are_mapped_in_order_on_a_thread_for_each_core() {
    for (count, threads) in [(0, 0), (1000, 1), (32_001, count_cores().clamp(2, 32))] {
        let objects = Vec::from_iter(0..count);
        let mapped = map_in_parallel(&objects, |it| (*it, thread::current().id()));
        let (values, used): (Vec<u32>, HashSet<_>) = mapped.into_iter().unzip();
        assert_eq!(used.len(), threads);
        assert_eq!(values, objects);
    }
}
