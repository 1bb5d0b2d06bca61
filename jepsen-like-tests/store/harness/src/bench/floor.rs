//! A no-op gRPC server that serves as the benchmark baseline: it reads each request and returns an
//! empty message.
//!
//! No real server can be faster with the same client on the same machine.
//!
//! Must not know: any data.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context as _, Result};
use proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest,
};
use proto::spliced;
use services::etcdserverpb::kv_server::{Kv, KvServer};
use tonic::{Request, Response, Status};

use crate::process::{Member, free_ports};

type RpcResult<T> = Result<Response<T>, Status>;

struct NoopKv;

#[tonic::async_trait]
impl Kv for NoopKv {
    async fn range(&self, _: Request<RangeRequest>) -> RpcResult<spliced::RangeResponse> {
        Ok(Response::new(spliced::RangeResponse::default()))
    }

    type RangeStreamStream = tokio_stream::Empty<Result<spliced::RangeStreamResponse, Status>>;

    async fn range_stream(&self, _: Request<RangeRequest>) -> RpcResult<Self::RangeStreamStream> {
        Ok(Response::new(tokio_stream::empty()))
    }

    async fn put(&self, _: Request<PutRequest>) -> RpcResult<spliced::PutResponse> {
        Ok(Response::new(spliced::PutResponse::default()))
    }

    async fn delete_range(
        &self,
        _: Request<DeleteRangeRequest>,
    ) -> RpcResult<spliced::DeleteRangeResponse> {
        Ok(Response::new(spliced::DeleteRangeResponse::default()))
    }

    async fn txn(&self, _: Request<TxnRequest>) -> RpcResult<spliced::TxnResponse> {
        Ok(Response::new(spliced::TxnResponse::default()))
    }

    async fn compact(&self, _: Request<CompactionRequest>) -> RpcResult<CompactionResponse> {
        Ok(Response::new(CompactionResponse::default()))
    }
}

/// Serves on a loopback port until the process exits.
pub async fn serve(port: u16) -> Result<()> {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let mut server = tonic::transport::Server::builder().tcp_nodelay(true);
    Ok(server.add_service(KvServer::new(NoopKv)).serve(address).await?)
}

/// Starts the baseline server as a separate process, with its log in `folder`.
pub(super) async fn start(folder: &Path) -> Result<Member> {
    let port = free_ports(1)?.pop().context("a free port")?;
    let program = std::env::current_exe()?;
    let arguments = vec!["floor".to_owned(), format!("--port={port}")];
    let url = format!("http://127.0.0.1:{port}");
    let mut member = Member::new(program, arguments, folder.join("floor.log"), url);
    member.start()?;
    member.ready().await?;
    Ok(member)
}
