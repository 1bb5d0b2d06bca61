//! Starts members of Engram and etcd, and calls them over gRPC.

use std::path::{Path, PathBuf};

use proto::etcdserverpb as pb;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use services::etcdserverpb::watch_client::WatchClient;
use tempfile::TempDir;
use tonic::transport::Channel;

use super::{MemberSpec, Server, TIMEOUT, engram, free_ports};

/// The calls to a member. Each opens a new connection.
pub(crate) trait StoreClient {
    async fn channel(&self) -> Channel;

    async fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel().await)
    }

    async fn status(&self) -> pb::StatusResponse {
        self.maintenance().await.status(pb::StatusRequest {}).await.expect("a status").into_inner()
    }

    async fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel().await)
    }

    async fn lease(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel().await)
    }

    async fn watch(&self) -> WatchClient<Channel> {
        WatchClient::new(self.channel().await)
    }

    async fn put(&self, key: &str, value: &str) {
        let (key, value) = (key.to_owned().into(), value.to_owned().into());
        let request = pb::PutRequest { key, value, ..Default::default() };
        self.kv().await.put(request).await.expect("accepted");
    }

    async fn get(&self, key: &str) -> Option<String> {
        let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
        let response = self.kv().await.range(request).await.expect("a response").into_inner();
        let kv = response.kvs.into_iter().next()?;
        Some(String::from_utf8_lossy(&kv.value).into_owned())
    }

    /// Returns the cluster ID and the member ID.
    async fn ids(&self) -> (u64, u64) {
        let request = pb::RangeRequest { key: "a".into(), ..Default::default() };
        let response = self.kv().await.range(request).await.expect("a response").into_inner();
        let header = response.header.expect("a header");
        (header.cluster_id, header.member_id)
    }
}

impl StoreClient for Server {
    async fn channel(&self) -> Channel {
        let url = format!("http://127.0.0.1:{}", self.port);
        Channel::from_shared(url).expect("a URL").connect().await.expect("the port is open")
    }
}

pub(crate) fn etcd() -> PathBuf {
    rig::peers_with(&["etcd"]).join("etcd")
}

/// Returns the flags for a command of `engram ctl` or etcdctl that must not time out.
pub(crate) fn long_timeouts() -> String {
    format!("--dial-timeout={TIMEOUT:?} --command-timeout={TIMEOUT:?}")
}

/// Starts the only member of a cluster.
pub(crate) async fn start_member(data_dir: &Path, port: u16, flags: &str) -> Server {
    MemberSpec::single(data_dir, port).with(flags).start(engram()).await
}

/// Starts the only member of a cluster, with an `https` client URL.
pub(crate) async fn start_tls_member(data_dir: &Path, port: u16, flags: &str) -> Server {
    MemberSpec::single(data_dir, port).with_scheme("https").with(flags).start(engram()).await
}

/// Starts the only member of a cluster in a new folder, which is its data directory.
pub(crate) async fn new_member(flags: &str) -> (TempDir, Server) {
    let folder = tempfile::tempdir().expect("a folder");
    let member = start_member(folder.path(), free_ports(), flags).await;
    (folder, member)
}

/// Starts members at the same time.
pub(crate) async fn start_members(specs: &[MemberSpec]) -> Vec<Server> {
    futures::future::join_all(specs.iter().map(|spec| spec.start(engram()))).await
}

/// A member of Engram and a member of etcd with the same flags, in this order.
pub(crate) struct EngramAndEtcd {
    pub(crate) members: [Server; 2],
    pub(crate) ports: [u16; 2],
    pub(crate) logs: [PathBuf; 2],
    _folder: TempDir,
}

impl EngramAndEtcd {
    /// Starts both members. `SPARE_PORT` in the flags stands for the client port plus 100.
    pub(crate) async fn start(scheme: &str, flags: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let [own, upstream] = ["own", "upstream"].map(|name| {
            let spec = MemberSpec::single(&folder.path().join(name), free_ports());
            let flags = flags.replace("SPARE_PORT", &(spec.port + 100).to_string());
            spec.with_scheme(scheme).with_log().with(&flags)
        });
        let etcd = etcd();
        Self {
            members: tokio::join!(own.start(engram()), upstream.start(&etcd)).into(),
            ports: [own.port, upstream.port],
            logs: [own.log(), upstream.log()],
            _folder: folder,
        }
    }
}
