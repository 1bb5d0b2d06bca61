//! The client with which servers and commands use the store, and the cluster's records in it.
//!
//! Invariant: a record is a JSON value under [`PREFIX`], and never holds a readable key or token.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use proto::etcdserverpb as pb;
use proto::key_range::prefix_end;
use serde::Serialize;
use serde::de::DeserializeOwned;
use server::Member;
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Endpoint;
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

use super::settings::ServerRecord;

pub(crate) const PREFIX: &str = "/engram/cluster/";
/// The user of the store, and its role, as which the servers act.
pub(crate) const ROOT: &str = "root";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The record that marks that the default objects were created, so that users can delete them.
pub(crate) const DEFAULTS_RECORD: &str = "defaults";

/// The transport for any of the store's gRPC clients.
pub(crate) type StoreService = BoxCloneSyncService<Request<Body>, Response<Body>, Status>;

/// A client of the store with all permissions. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct StoreClient(pub(crate) StoreService);

/// A record and the revision at which it was last changed.
pub(crate) struct Versioned<T> {
    pub(crate) value: T,
    pub(crate) revision: i64,
}

impl StoreClient {
    pub(crate) fn in_process(member: &Arc<Member>) -> Self {
        let service = server::client_service(member).as_user(ROOT);
        Self(StoreService::new(service.map_err(|never| -> Status { match never {} })))
    }

    /// Connects to a client port. `tls` is called for each new connection.
    pub(crate) async fn connect(
        address: SocketAddr,
        tls: impl Fn() -> Result<rustls::ClientConfig> + Send + 'static,
    ) -> Result<Self> {
        let connector = tower::service_fn(move |_: Uri| {
            let config = tls();
            async move {
                let mut config = config.map_err(io::Error::other)?;
                config.alpn_protocols = vec![b"h2".to_vec()];
                let socket = TcpStream::connect(address).await?;
                socket.set_nodelay(true)?;
                let connector = TlsConnector::from(Arc::new(config));
                connector.connect(address.ip().into(), socket).await.map(TokioIo::new)
            }
        });
        // With the scheme `https`, tonic would add a second layer of TLS.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
        let endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT);
        let channel = endpoint.connect_with_connector(connector).await;
        let channel = channel.map_err(|error| anyhow!("{}", anyhow!(error).root_cause()))?;
        Ok(Self(StoreService::new(channel.map_err(|error| Status::from_error(Box::new(error))))))
    }

    pub(crate) fn kv(&self) -> KvClient<StoreService> {
        KvClient::new(self.0.clone())
    }

    pub(crate) fn auth(&self) -> AuthClient<StoreService> {
        AuthClient::new(self.0.clone())
    }

    pub(crate) fn cluster(&self) -> ClusterClient<StoreService> {
        ClusterClient::new(self.0.clone())
    }

    /// Reads the record `name`, which is relative to [`PREFIX`]. Needs a quorum.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Option<Versioned<T>>> {
        let request = pb::RangeRequest { key: key_of(name).into(), ..Default::default() };
        Ok(self.read(request).await?.pop())
    }

    /// Lists the servers by name, including those that are still joining. Needs a quorum.
    pub(crate) async fn servers(&self) -> Result<Vec<ServerRecord>> {
        self.list_servers(false).await
    }

    /// Lists the servers. A `serializable` read needs no quorum, but may be out of date.
    pub(crate) async fn list_servers(&self, serializable: bool) -> Result<Vec<ServerRecord>> {
        self.list(&server_key(""), serializable).await
    }

    /// Lists the records whose names start with `prefix`.
    pub(crate) async fn list<T: DeserializeOwned>(
        &self,
        prefix: &str,
        serializable: bool,
    ) -> Result<Vec<T>> {
        let key = key_of(prefix);
        let (range_end, key) = (prefix_end(key.as_bytes()).into(), key.into());
        let request = pb::RangeRequest { key, range_end, serializable, ..Default::default() };
        Ok(self.read(request).await?.into_iter().map(|record| record.value).collect())
    }

    /// Returns the rest of each key that starts with `prefix`, anywhere in the store. A
    /// `serializable` read needs no quorum, but may be out of date.
    pub(crate) async fn list_names(&self, prefix: &str, serializable: bool) -> Result<Vec<String>> {
        let request = pb::RangeRequest {
            key: prefix.to_owned().into(),
            range_end: prefix_end(prefix.as_bytes()).into(),
            serializable,
            keys_only: true,
            ..Default::default()
        };
        let found = unpack(self.kv().range(request).await)?.kvs;
        let names = found.iter().filter_map(|kv| kv.key.strip_prefix(prefix.as_bytes()));
        Ok(names.map(|name| String::from_utf8_lossy(name).into_owned()).collect())
    }

    /// Writes a record if it still has `revision`, which is 0 for a missing record. Returns whether
    /// the record was written.
    pub(crate) async fn put_if(
        &self,
        name: &str,
        value: &impl Serialize,
        revision: i64,
    ) -> Result<bool> {
        let put = pb::request_op::Request::RequestPut(build_put(name, value)?);
        self.change_if(name, put, revision).await
    }

    /// Deletes the record of a server, unless another server has taken its name.
    pub(crate) async fn delete_server(&self, server: &ServerRecord) -> Result<()> {
        let name = server_key(&server.name);
        let stored = self.get::<ServerRecord>(&name).await?;
        let Some(stored) = stored.filter(|it| it.value.id == server.id) else { return Ok(()) };
        let request = pb::DeleteRangeRequest { key: key_of(&name).into(), ..Default::default() };
        let delete = pb::request_op::Request::RequestDeleteRange(request);
        let is_deleted = self.change_if(&name, delete, stored.revision).await?;
        ensure!(is_deleted, "the record of {} has just changed", server.name);
        Ok(())
    }

    async fn change_if(
        &self,
        name: &str,
        change: pb::request_op::Request,
        revision: i64,
    ) -> Result<bool> {
        let compare = pb::Compare {
            key: key_of(name).into(),
            target: pb::compare::CompareTarget::Mod.into(),
            target_union: Some(pb::compare::TargetUnion::ModRevision(revision)),
            ..Default::default()
        };
        let success = vec![pb::RequestOp { request: Some(change) }];
        let request = pb::TxnRequest { compare: vec![compare], success, failure: Vec::new() };
        Ok(unpack(self.kv().txn(request).await)?.succeeded)
    }

    /// Writes a record that the store deletes after `ttl_s` seconds or later.
    pub(crate) async fn put_leased(
        &self,
        name: &str,
        value: &impl Serialize,
        ttl_s: i64,
    ) -> Result<()> {
        let grant = pb::LeaseGrantRequest { ttl: ttl_s, id: 0 };
        let lease = unpack(LeaseClient::new(self.0.clone()).lease_grant(grant).await)?.id;
        unpack(self.kv().put(pb::PutRequest { lease, ..build_put(name, value)? }).await).map(drop)
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        let request = pb::DeleteRangeRequest { key: key_of(name).into(), ..Default::default() };
        unpack(self.kv().delete_range(request).await).map(drop)
    }

    /// Deletes the records whose names start with `prefix`.
    pub(crate) async fn delete_all(&self, prefix: &str) -> Result<()> {
        let key = key_of(prefix);
        let (range_end, key) = (prefix_end(key.as_bytes()).into(), key.into());
        let request = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
        unpack(self.kv().delete_range(request).await).map(drop)
    }

    /// Lists the members of the store. Needs a quorum.
    pub(crate) async fn members(&self) -> Result<Vec<pb::Member>> {
        let request = pb::MemberListRequest { linearizable: true };
        Ok(unpack(self.cluster().member_list(request).await)?.members)
    }

    pub(crate) async fn remove_member(&self, id: u64) -> Result<()> {
        unpack(self.cluster().member_remove(pb::MemberRemoveRequest { id }).await).map(drop)
    }

    async fn read<T: DeserializeOwned>(
        &self,
        request: pb::RangeRequest,
    ) -> Result<Vec<Versioned<T>>> {
        let records = unpack(self.kv().range(request).await)?.kvs.into_iter().map(|kv| {
            let value = serde_json::from_slice(&kv.value)
                .with_context(|| format!("the record {} is invalid", kv.key.escape_ascii()))?;
            Ok(Versioned { value, revision: kv.mod_revision })
        });
        records.collect()
    }
}

/// Returns the name of a server's record.
pub(crate) fn server_key(name: &str) -> String {
    format!("servers/{name}")
}

/// Returns the store member of a server.
pub(crate) fn find_member<'a>(
    members: &'a [pb::Member],
    server: &ServerRecord,
) -> Option<&'a pb::Member> {
    members.iter().find(|member| member.peer_urls.contains(&server.peer_url()))
}

/// Returns the message of a gRPC response, or an error with only the text of its status.
pub(crate) fn unpack<T>(response: Result<tonic::Response<T>, Status>) -> Result<T> {
    response.map(tonic::Response::into_inner).map_err(|status| anyhow!("{}", status.message()))
}

fn key_of(name: &str) -> String {
    format!("{PREFIX}{name}")
}

pub(crate) fn build_put(name: &str, value: &impl Serialize) -> Result<pb::PutRequest> {
    let (key, value) = (key_of(name).into(), serde_json::to_vec(value)?.into());
    Ok(pb::PutRequest { key, value, ..Default::default() })
}
