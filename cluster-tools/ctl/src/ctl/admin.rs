//! Calls Engram's own service, which etcd does not have.

use proto::status::EtcdError;
use services::admin::admin_client::AdminClient;
use tonic::{Code, Response, Status};

use super::global::Global;
use crate::ToolError;
use crate::wire::Wire;

pub(super) async fn connect(global: &Global) -> Result<AdminClient<Wire>, ToolError> {
    Ok(AdminClient::new(global.channel().await?))
}

/// Returns the message of a response.
pub(super) fn unpack<T>(response: Result<Response<T>, Status>) -> Result<T, ToolError> {
    response.map(Response::into_inner).map_err(|status| match status.code() {
        Code::Unimplemented => {
            Status::unimplemented("this command needs a member of Engram 0.3.0 or later").into()
        }
        Code::InvalidArgument if EtcdError::from_message(status.message()).is_none() => {
            ToolError::Usage(status.message().to_owned())
        }
        _ => status.into(),
    })
}
