//! etcd's Lock service. The first key in the queue of a lock name holds the lock.
//!
//! Compat: as in etcd, a lock does not fence: the holder must still check its key's revision,
//! because its lease may have expired.

use std::sync::Arc;

use proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use services::v3lockpb::lock_server::Lock;
use tonic::{Request, Response, Status};

use super::coordination::OwnClient;
use super::waiting::{acquire, with_unknown_code};
use crate::member::Member;

/// The Lock service of one member.
pub(crate) struct LockService(pub(crate) Arc<Member>);

#[tonic::async_trait]
#[outline::bodies]
impl Lock for LockService {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        lock(&self.0, request).await.map(Response::new).map_err(with_unknown_code)
    }

    async fn unlock(
        &self,
        request: Request<UnlockRequest>,
    ) -> Result<Response<UnlockResponse>, Status> {
        let (client, request) = OwnClient::from_request(&self.0, request);
        let header = client.delete(request.key).await.map_err(with_unknown_code)?;
        Ok(Response::new(UnlockResponse { header }))
    }
}

async fn lock(member: &Arc<Member>, request: Request<LockRequest>) -> Result<LockResponse, Status> {
    let (client, request) = OwnClient::from_request(member, request);
    let lease = client.session(request.lease).await?;
    let acquired = acquire(client, &request.name, lease, None).await?;
    let acquired = acquired.ok_or_else(|| Status::unknown("mutex: session is expired"))?;
    Ok(LockResponse { header: Some(acquired.confirmed), key: acquired.place.key })
}
