//! The calls of the management service.

use std::net::IpAddr;
use std::sync::Arc;

use anyhow::Result;
use serde_json::{Value, from_value, to_value};
use server::version::ENGRAM_VERSION;

use crate::context::ServerContext;
use crate::maintenance::{replace, survey};
use crate::management::reject;
use crate::rollout::{self, trial};
use crate::{access, admission, deny_list, probe};

/// Serves a caller that has a certificate of the peer CA.
pub(super) async fn serve_server(
    context: &Arc<ServerContext>,
    call: &str,
    body: Value,
    remote: IpAddr,
) -> Result<Value> {
    Ok(match call {
        survey::CALL => to_value(survey::report(context)?)?,
        replace::ALIVE_CALL => to_value(replace::is_alive(&from_value(body)?).await)?,
        rollout::REPORT_CALL => to_value(rollout::SettingsReport::new(context))?,
        trial::CHECK_CALL => {
            to_value(trial::find_mistake(&context.local.folder, from_value(body)?).await?)?
        }
        trial::TRY_CALL => to_value(trial::begin(context, from_value(body)?).await?)?,
        probe::CALL => to_value(probe::find_closed_port(&from_value(body)?).await)?,
        deny_list::REVOCATIONS_CALL => context.deny_list.serve_call(body)?,
        _ if access::CALLS.contains(&call) => access::serve_call(context, call, body).await?,
        _ => serve_joiner(context, call, body, remote).await?,
    })
}

/// Serves a caller without a certificate. Each of these calls checks a token first.
pub(super) async fn serve_joiner(
    context: &ServerContext,
    call: &str,
    body: Value,
    remote: IpAddr,
) -> Result<Value> {
    Ok(match call {
        admission::CHECK_CALL => {
            to_value(admission::offer(context, &from_value(body)?, remote).await?)?
        }
        admission::ADD_CALL => {
            to_value(admission::add(context, &from_value(body)?, remote).await?)?
        }
        _ => reject(format!("the server runs Engram {ENGRAM_VERSION}, which has no call {call}"))?,
    })
}
