//! Reads the client certificate and key of a kubeconfig with the reader that all of Engram uses.

use std::io;

use credentials::pem;
use k8s_openapi::ByteString;
use kube::config::AuthInfo;
use serde_json::{Value, json};

/// Returns the user with its certificate and key embedded in plain PEM, which kube can read.
///
/// *Errors*: a file cannot be read, or the key is missing or encrypted.
pub(super) fn normalize(user: &AuthInfo) -> io::Result<AuthInfo> {
    let mut fields = serde_json::to_value(user)?;
    if let Some(file) = read(&fields, "client-key")? {
        let key = pem::private_key(&file).map_err(io::Error::other)?;
        fields["client-key-data"] = json!(ByteString(pem::encode_private_key(&key).into()));
    }
    if let Some(file) = read(&fields, "client-certificate")? {
        let chain = pem::certificates(&file).map_err(io::Error::other)?;
        let chain: String = chain.iter().map(|der| pem::encode("CERTIFICATE", der)).collect();
        fields["client-certificate-data"] = json!(ByteString(chain.into()));
    }
    let AuthInfo { client_key_data, client_certificate_data, .. } = serde_json::from_value(fields)?;
    Ok(AuthInfo { client_key_data, client_certificate_data, ..user.clone() })
}

fn read(fields: &Value, name: &str) -> io::Result<Option<Vec<u8>>> {
    match (&fields[format!("{name}-data")], fields[name].as_str()) {
        (data @ Value::String(_), _) => {
            Ok(Some(serde_json::from_value::<ByteString>(data.clone())?.0))
        }
        (_, Some(path)) => {
            let name_file = |error| io::Error::other(format!("{path}: {error}"));
            std::fs::read(path).map(Some).map_err(name_file)
        }
        _ => Ok(None),
    }
}
