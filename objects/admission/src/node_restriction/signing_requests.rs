//! Ensures that a node requests kubelet certificates only for its own name.

use credentials::CertificateRequest;

use super::{NodeRejection, RequestingNode};

const KUBELET_SIGNERS: [&str; 2] =
    ["kubernetes.io/kube-apiserver-client-kubelet", "kubernetes.io/kubelet-serving"];

impl RequestingNode<'_> {
    /// Checks a new CertificateSigningRequest. Its spec cannot be changed afterwards.
    pub(super) fn signing_request(&self) -> Result<(), NodeRejection> {
        let (Some(object), None) = (self.new, self.request.old) else { return Ok(()) };
        let spec = &object["spec"];
        if !KUBELET_SIGNERS.iter().any(|signer| spec["signerName"] == *signer) {
            return Ok(());
        }
        let pem = values::base64::decode(spec["request"].as_str().unwrap_or_default())
            .unwrap_or_default();
        let request = CertificateRequest::from_pem(&pem)
            .map_err(|error| format!("unable to parse csr: {error}"))?;
        let own_name = format!("system:node:{}", self.name);
        if request.common_name == own_name {
            return Ok(());
        }
        Err(format!("can only create a node CSR with CN={own_name}").into())
    }
}
