//! Builds the generated gRPC services with their message size limits, and dispatches each request
//! to the service in its path.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

use http::{Request, Response};
use services::admin::admin_server::AdminServer;
use services::etcdserverpb::{
    auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
    lease_server::LeaseServer, maintenance_server::MaintenanceServer, watch_server::WatchServer,
};
use services::v3electionpb::election_server::ElectionServer;
use services::v3lockpb::lock_server::LockServer;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::codegen::BoxFuture;
use tonic_health::pb::health_server::HealthServer;
use tower::Service as _;

use super::unary::KvCalls;
use crate::api::services::admin::AdminService;
use crate::api::services::{
    AuthService, ClusterService, ElectionService, HealthService, KvService, LeaseService,
    LockService, MaintenanceService, WatchService,
};
use crate::limits::REQUEST_OVERHEAD_BYTES;
use crate::member::Member;
use crate::methods::{Method, Service};

/// All services of the client port.
pub(crate) struct Services {
    kv: Arc<KvCalls>,
    watch: WatchServer<WatchService>,
    lease: LeaseServer<LeaseService>,
    cluster: ClusterServer<ClusterService>,
    maintenance: MaintenanceServer<MaintenanceService>,
    auth: AuthServer<AuthService>,
    lock: LockServer<LockService>,
    election: ElectionServer<ElectionService>,
    health: HealthServer<HealthService>,
    admin: AdminServer<AdminService>,
    member: Arc<Member>,
    reflection: LazyLock<Reflection>,
    reflection_alpha: LazyLock<Reflection>,
}

/// A gRPC reflection service, boxed because its type cannot be named.
type Reflection = Box<dyn Fn(Request<Body>) -> BoxFuture<Response<Body>, Infallible> + Send + Sync>;

/// Builds a gRPC reflection service, which tools use to discover services and messages. etcd has no
/// such service. It is built lazily, because parsing the descriptors takes longer than the rest of
/// startup and few clients need it.
macro_rules! reflection {
    ($build:ident) => {
        LazyLock::new(|| {
            let service = tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(services::DESCRIPTORS)
                .register_encoded_file_descriptor_set(services::ADMIN_DESCRIPTORS)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
                .$build()
                .expect("the descriptors come from the same build");
            Box::new(move |request| service.clone().call(request))
        })
    };
}

/// Sets the message size limit and compression of a service. Compressed requests get compressed
/// responses.
macro_rules! bounded {
    ($service:expr, $bytes_max:expr) => {
        $service
            .max_decoding_message_size($bytes_max)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
    };
}

impl Services {
    /// Creates all gRPC services of a member.
    pub(crate) fn new(member: &Arc<Member>) -> Self {
        let member = || Arc::clone(member);
        let bytes_max = member().config().max_request_bytes + REQUEST_OVERHEAD_BYTES;
        Services {
            kv: Arc::new(KvCalls {
                handlers: KvService(member()),
                generated: bounded!(KvServer::new(KvService(member())), bytes_max),
                request_bytes_max: bytes_max,
            }),
            watch: bounded!(WatchServer::new(WatchService(member())), bytes_max),
            lease: bounded!(LeaseServer::new(LeaseService(member())), bytes_max),
            cluster: bounded!(ClusterServer::new(ClusterService(member())), bytes_max),
            maintenance: bounded!(MaintenanceServer::new(MaintenanceService(member())), bytes_max),
            auth: bounded!(AuthServer::new(AuthService(member())), bytes_max),
            lock: bounded!(LockServer::new(LockService(member())), bytes_max),
            election: bounded!(ElectionServer::new(ElectionService(member())), bytes_max),
            health: bounded!(HealthServer::new(HealthService(member())), bytes_max),
            admin: bounded!(AdminServer::new(AdminService::new(member())), bytes_max),
            member: member(),
            reflection: reflection!(build_v1),
            reflection_alpha: reflection!(build_v1alpha),
        }
    }

    /// Hands a request to its service. Only that service's handle is cloned.
    pub(crate) fn call(
        &self,
        method: &Method,
        request: Request<Body>,
    ) -> BoxFuture<Response<Body>, Infallible> {
        match method.service {
            Service::Kv => self.kv.call(method, request),
            Service::Watch => self.watch.clone().call(request),
            Service::Lease => self.lease.clone().call(request),
            Service::Cluster => self.cluster.clone().call(request),
            Service::Maintenance => self.maintenance.clone().call(request),
            Service::Auth => self.auth.clone().call(request),
            Service::Lock => self.lock.clone().call(request),
            Service::Election => self.election.clone().call(request),
            Service::Health if request.uri().path().ends_with("/List") => {
                let serves = *self.member.serves_grpc.borrow();
                Box::pin(std::future::ready(Ok(super::health_list::list(serves))))
            }
            Service::Health => self.health.clone().call(request),
            Service::Admin => self.admin.clone().call(request),
            Service::Reflection => (self.reflection)(request),
            Service::ReflectionAlpha => (self.reflection_alpha)(request),
        }
    }
}
