//! Tests CertificateSigningRequests from users and nodes.

use std::path::Path;

use rcgen::KeyPair;
use rig::x509::signing_request;

use crate::support::*;

/// Creates a CertificateSigningRequest, and returns kubectl's exit code and output. The private key
/// is left in the folder.
async fn request_certificate(
    kubectl: &Kubectl,
    folder: &Path,
    object: &str,
    [group, name, signer]: [&str; 3],
) -> (i32, String) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("made");
    std::fs::write(folder.join(format!("{object}.key")), key.serialize_pem()).expect("written");
    let request = to_base64(&signing_request(group, name, &[], &key));
    let manifest = format!(
        "{{apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, metadata: {{name: \
         {object}}}, spec: {{request: {request}, signerName: kubernetes.io/{signer}, \
         expirationSeconds: 3600, usages: [digital signature, client auth]}}}}"
    );
    kubectl.apply(&manifest).await
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn an_approved_signing_request_yields_a_working_client_certificate() {
    let (folder, dev, kubectl) = dev_cluster(&["--sim-nodes", "0"]).await;
    let joe = ["dev", "joe", "kube-apiserver-client"];
    let (code, text) = request_certificate(&kubectl, folder.path(), "joe", joe).await;
    assert_eq!(code, 0, "{text}");
    assert!(kubectl.ok("get csr joe").await.contains("Pending"));
    kubectl.ok("certificate approve joe").await;
    kubectl.until("get csr joe", "Approved,Issued").await;
    let read = "get csr joe -o go-template={{.status.certificate|base64decode}}";
    std::fs::write(folder.path().join("joe.crt"), kubectl.ok(read).await).expect("written");
    let user = format!(
        "{{client-certificate: '{0}/joe.crt', client-key: '{0}/joe.key'}}",
        folder.path().display()
    );
    let joe = kubectl.as_user(dev.port + 300, "joe", &user);
    let text = joe.ok("auth whoami -o yaml").await;
    assert!(text.contains("username: joe") && text.contains("- dev"), "{text}");
    assert!(text.contains("X509SHA256="), "{text}");
    let (code, text) = kubectl.run("certificate deny joe").await;
    assert_ne!(code, 0, "{text}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_signing_request_cannot_obtain_the_system_masters_group() {
    let (folder, _dev, kubectl) = dev_cluster(&["--sim-nodes", "0"]).await;
    let root = ["system:masters", "joe", "kube-apiserver-client"];
    let (code, text) = request_certificate(&kubectl, folder.path(), "root", root).await;
    assert_ne!(code, 0, "{text}");
    assert!(text.contains("signer with system:masters group is not allowed"), "{text}");
    let signer = "kube-apiserver-client-kubelet";
    let odd = ["system:nodes", "joe", signer];
    request_certificate(&kubectl, folder.path(), "odd", odd).await;
    kubectl.ok("certificate approve odd").await;
    kubectl.until("get csr odd", "Approved,Failed").await;
    // A node's request is approved automatically.
    let node = ["system:nodes", "system:node:n1", signer];
    request_certificate(&kubectl, folder.path(), "node", node).await;
    kubectl.until("get csr node", "Approved,Issued").await;
}
