//! The parts of a webhook call that admission webhooks and conversion webhooks share.

use api_base::calls::{CallError, CallResponse, Destination, ServicePort};
use api_base::status::quoted;
use api_base::tables::read::text;
use bytes::Bytes;
use schema::Value;

/// Reads the destination of a webhook from its `clientConfig`.
pub fn destination(config: &Value) -> Result<Destination, CallError> {
    let bundle = values::base64::decode(text(config, "caBundle"));
    let bundle = Bytes::from(bundle.map_err(|error| CallError::Setup(error.to_string()))?);
    let service = &config["service"];
    if service.is_null() {
        return Destination::url(text(config, "url"), bundle);
    }
    let port = service["port"].as_u64().map_or(Ok(443), u16::try_from);
    let port = port.map_err(|error| CallError::Setup(error.to_string()))?;
    let [namespace, name] = ["namespace", "name"].map(|field| text(service, field).to_owned());
    Ok(Destination::service(ServicePort { namespace, name, port }, text(service, "path"), bundle))
}

/// Returns the error message for the status code of a response. Compat: the texts are those of
/// Kubernetes' Go client.
pub fn error_message(response: &CallResponse) -> String {
    let is_text = response.media.is_empty() || response.media.starts_with("text/");
    let text = String::from_utf8_lossy(&response.body[..response.body.len().min(2048)]);
    let text = if is_text { text.trim() } else { "unknown" };
    match response.code {
        400 => "the server rejected our request for an unknown reason".to_owned(),
        401 => "the server has asked for the client to provide credentials".to_owned(),
        403 | 415 => text.to_owned(),
        404 => "the server could not find the requested resource".to_owned(),
        405 => "the server does not allow this method on the requested resource".to_owned(),
        409 => "the server reported a conflict".to_owned(),
        422 => "the server rejected our request due to an error in our request".to_owned(),
        429 => "the server has received too many requests and has asked us to try again later"
            .to_owned(),
        503 => "the server is currently unable to handle the request".to_owned(),
        504 => "the server was unable to return a response in the time allotted, but may still be \
                processing the request"
            .to_owned(),
        code if code >= 500 => {
            let text = quoted(text);
            format!("an error on the server ({text}) has prevented the request from succeeding")
        }
        code => format!(
            "the server responded with the status code {code} but did not return more information"
        ),
    }
}
