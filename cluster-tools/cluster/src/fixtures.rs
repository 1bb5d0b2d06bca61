//! Small clusters for the tests of decisions.
#![cfg(test)]

use std::net::Ipv4Addr;

use proto::etcdserverpb as pb;

use super::settings::ServerRecord;

/// Returns the server `sN`, which has its own ID and address.
pub(crate) fn server(number: u8) -> ServerRecord {
    ServerRecord {
        name: format!("s{number}"),
        id: format!("id{number}"),
        address: Ipv4Addr::new(192, 0, 2, number).into(),
        api_port: 6443,
        client_port: 2379,
        peer_port: 2380,
        tls_sans: Vec::new(),
        node: None,
    }
}

/// Returns the store member of a [`server`]. Its ID is the server's number.
pub(crate) fn member(number: u8, is_learner: bool) -> pb::Member {
    let peer_urls = vec![server(number).peer_url()];
    pb::Member { id: number.into(), peer_urls, is_learner, ..Default::default() }
}

/// Returns every cluster of one to `size_max` servers, as a list of their states.
pub(crate) fn list_clusters<T: Copy>(states: &[T], size_max: u32) -> Vec<Vec<T>> {
    let base = states.len();
    let decode = |code: usize, size| {
        (0..size).map(|at| states[code / base.pow(at) % base]).collect::<Vec<_>>()
    };
    (1..=size_max)
        .flat_map(|size| (0..base.pow(size)).map(move |code| decode(code, size)))
        .collect()
}

/// Checks that the description of a plan, or the message of a rejection, has the expected start.
#[track_caller]
pub(crate) fn assert_outcome(outcome: Result<String, impl std::error::Error>, expected: &str) {
    let text = outcome.unwrap_or_else(|rejection| rejection.to_string());
    assert!(text.starts_with(expected), "{text:?} does not start with {expected:?}");
}
