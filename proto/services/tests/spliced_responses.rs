//! Tests that a client using the plain types understands a server that responds with spliced types,
//! through the generated code and without a network.

use std::pin::Pin;

use proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, PutRequest, RangeRequest,
    ResponseHeader, TxnRequest, WatchRequest, response_op,
};
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use proto::spliced;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::kv_server::{Kv, KvServer};
use services::etcdserverpb::watch_client::WatchClient;
use services::etcdserverpb::watch_server::{Watch, WatchServer};
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

type FixedResponses<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn header() -> ResponseHeader {
    ResponseHeader { cluster_id: 1, member_id: 2, revision: 3, raft_term: 4 }
}

fn kv(key: &'static str) -> KeyValue {
    KeyValue {
        key: key.into(),
        create_revision: 2,
        mod_revision: 3,
        version: 2,
        value: "value".into(),
        lease: 7,
    }
}

fn encoded(key: &'static str) -> spliced::EncodedKeyValue {
    spliced::EncodedKeyValue::encode(&kv(key))
}

/// A service that returns the same fixed response to every call.
struct FixedService;

#[tonic::async_trait]
impl Kv for FixedService {
    type RangeStreamStream = FixedResponses<spliced::RangeStreamResponse>;

    async fn range(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<spliced::RangeResponse>, Status> {
        assert_eq!(request.into_inner().key, "a");
        let kvs = vec![encoded("a"), encoded("b")];
        Ok(Response::new(spliced::RangeResponse {
            header: Some(header()),
            kvs,
            more: true,
            count: 9,
        }))
    }

    async fn range_stream(
        &self,
        _: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let pieces = ["a", "b"].map(|key| {
            let kvs = vec![encoded(key)];
            Ok(spliced::RangeResponse { kvs, ..Default::default() }.into())
        });
        Ok(Response::new(Box::pin(tokio_stream::iter(pieces))))
    }

    async fn put(&self, _: Request<PutRequest>) -> Result<Response<spliced::PutResponse>, Status> {
        let prev_kv = Some(encoded("a"));
        Ok(Response::new(spliced::PutResponse { header: Some(header()), prev_kv }))
    }

    async fn delete_range(
        &self,
        _: Request<DeleteRangeRequest>,
    ) -> Result<Response<spliced::DeleteRangeResponse>, Status> {
        let prev_kvs = vec![encoded("a")];
        Ok(Response::new(spliced::DeleteRangeResponse { header: None, deleted: 1, prev_kvs }))
    }

    async fn txn(&self, _: Request<TxnRequest>) -> Result<Response<spliced::TxnResponse>, Status> {
        let put = spliced::PutResponse { header: None, prev_kv: Some(encoded("a")) };
        let responses = vec![spliced::response_op::Response::ResponsePut(put).into()];
        Ok(Response::new(spliced::TxnResponse { header: None, succeeded: true, responses }))
    }

    async fn compact(
        &self,
        _: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        Err(Status::out_of_range(proto::status::EtcdError::Compacted.message()))
    }
}

#[tonic::async_trait]
impl Watch for FixedService {
    type WatchStream = FixedResponses<spliced::WatchResponse>;

    async fn watch(
        &self,
        _: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let mut events = spliced::EncodedEventsBuilder::default();
        events.push(EventType::Put, &encoded("a").0, None);
        events.push(EventType::Delete, &encoded("b").0, Some(&encoded("c").0));
        let response = spliced::WatchResponse {
            header: Some(header()),
            watch_id: 5,
            events: events.finish(),
            ..Default::default()
        };
        Ok(Response::new(Box::pin(tokio_stream::iter([Ok(response)]))))
    }
}

#[tokio::test]
async fn spliced_range_response_decodes_to_plain_key_values() {
    let mut client = KvClient::new(KvServer::new(FixedService));
    let request = RangeRequest { key: "a".into(), ..Default::default() };
    let response = client.range(request).await.expect("responds").into_inner();
    assert_eq!(response.header, Some(header()));
    assert_eq!(response.kvs, [kv("a"), kv("b")]);
    assert!(response.more);
    assert_eq!(response.count, 9);
}

#[tokio::test]
async fn streamed_ranges_arrive_piece_by_piece() {
    let mut client = KvClient::new(KvServer::new(FixedService));
    let stream = client.range_stream(RangeRequest::default()).await.expect("responds").into_inner();
    let pieces: Vec<_> = stream.collect().await;
    let keys: Vec<_> = pieces
        .into_iter()
        .flat_map(|piece| piece.expect("a piece").range_response.expect("set").kvs)
        .collect();
    assert_eq!(keys, [kv("a"), kv("b")]);
}

#[tokio::test]
async fn spliced_write_responses_decode_to_plain_key_values() {
    let mut client = KvClient::new(KvServer::new(FixedService));
    let put = client.put(PutRequest::default()).await.expect("responds").into_inner();
    assert_eq!(put.prev_kv, Some(kv("a")));
    let delete = client.delete_range(DeleteRangeRequest::default()).await.expect("responds");
    assert_eq!(delete.into_inner().prev_kvs, [kv("a")]);
    let txn = client.txn(TxnRequest::default()).await.expect("responds").into_inner();
    let Some(response_op::Response::ResponsePut(put)) = &txn.responses[0].response else {
        panic!("expected a put response");
    };
    assert_eq!(put.prev_kv, Some(kv("a")));
}

#[tokio::test]
async fn spliced_watch_response_decodes_to_plain_events() {
    let mut client = WatchClient::new(WatchServer::new(FixedService));
    let requests = tokio_stream::empty::<WatchRequest>();
    let mut stream = client.watch(requests).await.expect("responds").into_inner();
    let response = stream.message().await.expect("no error").expect("a response");
    assert_eq!(response.watch_id, 5);
    let put = Event { r#type: 0, kv: Some(kv("a")), prev_kv: None };
    let delete = Event { r#type: 1, kv: Some(kv("b")), prev_kv: Some(kv("c")) };
    assert_eq!(response.events, [put, delete]);
}

#[tokio::test]
async fn an_error_arrives_with_its_code_and_text() {
    let mut client = KvClient::new(KvServer::new(FixedService));
    let status = client.compact(CompactionRequest::default()).await.expect_err("rejected");
    let error = proto::status::EtcdError::from_message(status.message()).expect("in the table");
    assert_eq!(error, proto::status::EtcdError::Compacted);
    assert_eq!(i32::from(status.code()), error.code() as i32);
}
