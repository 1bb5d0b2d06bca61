//! Opens a plain gRPC channel from a list of endpoints, for tools that have no connection options.
//!
//! Must not know: any particular RPC.

use tonic::transport::Channel;

use crate::ToolError;
use crate::wire::DialOptions;

/// Returns a channel to the first endpoint that accepts a connection.
///
/// *Errors*: `Connection` with the last endpoint's error if none does.
pub async fn connect(endpoints: &[String]) -> Result<Channel, ToolError> {
    let dialing = DialOptions::default();
    let mut last_error = ToolError::Usage("no endpoint given".to_owned());
    for endpoint in endpoints {
        match dialing.channel(endpoint).await {
            Ok(channel) => return Ok(channel),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}
