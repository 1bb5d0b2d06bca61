//! Tests that the controllers use a key or a CA that is replaced while they run.

use std::path::PathBuf;
use std::time::Duration;

use controller_runtime::context::ContextOptions;
use controller_runtime::informer::InformerKind;
use controller_runtime::informer::reflector::Update;
use credentials::reload::{FileError, FileReader, PairFiles};
use credentials::{Certificate, PublicKey, Token};
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, ClusterTrustBundle};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Secret, ServiceAccount};
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::access::certificates::{CLIENT, Signers, signing, trust_bundle};
use crate::access::{account_tokens, service_accounts};

/// The files of a CA, and an API server that reports each written object and sends no events.
struct Fixture {
    context: Context,
    writes: mpsc::UnboundedReceiver<Value>,
    files: PairFiles,
    _folder: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let (sender, writes) = mpsc::unbounded_channel();
        let server = tower::service_fn(move |request: http::Request<Body>| {
            let sender = sender.clone();
            async move {
                if request.uri().query().is_some_and(|query| query.contains("watch=true")) {
                    std::future::pending::<()>().await;
                }
                let sent = request.into_body().collect_bytes().await?;
                serde_json::from_slice(&sent).into_iter().try_for_each(|it| sender.send(it))?;
                Ok::<_, tower::BoxError>(http::Response::new(Body::from(b"{}".to_vec())))
            }
        });
        let client = kube::Client::new(server, "default");
        let context = Context::new(client, ContextOptions::default(), CancellationToken::new());
        let folder = tempfile::tempdir().unwrap();
        let [certificate, key]: [PathBuf; 2] = ["crt", "key"].map(|it| folder.path().join(it));
        Fixture { context, writes, files: PairFiles { certificate, key }, _folder: folder }
    }

    /// Writes a new CA that expires at the start of this year, and returns its certificate.
    fn write_ca(&self, year: i32) -> String {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let certificate = params.self_signed(&key).unwrap().pem();
        std::fs::write(&self.files.key, key.serialize_pem()).unwrap();
        std::fs::write(&self.files.certificate, &certificate).unwrap();
        certificate
    }

    fn follow<T: Send + Sync + 'static>(
        &self,
        load: fn(&mut FileReader, &PairFiles) -> Result<T, FileError>,
    ) -> Arc<Reloading<T>> {
        let files = self.files.clone();
        Reloading::new(move |reader| load(reader, &files)).unwrap()
    }

    fn root_ca(&self) -> Option<Arc<Reloading<String>>> {
        Some(self.follow(|reader, files| reader.read_ca_text(&files.certificate)))
    }

    fn list<K: InformerKind>(&self, objects: Value) {
        let objects = serde_json::from_value(objects).unwrap();
        self.context.informer::<K>().apply(Update::Restarted(objects));
    }

    async fn next_write(&mut self) -> Value {
        let next = tokio::time::timeout(Duration::from_secs(20), self.writes.recv());
        next.await.expect("a write in time").unwrap()
    }
}

fn decode(field: &Value) -> String {
    String::from_utf8(serde_json::from_value::<ByteString>(field.clone()).unwrap().0).unwrap()
}

#[tokio::test]
async fn a_new_root_ca_is_published_in_each_namespace() {
    let mut it = Fixture::new();
    let old = it.write_ca(2100);
    it.list::<Namespace>(json!([{"metadata": {"name": "n"}}]));
    it.list::<ConfigMap>(json!([]));
    tokio::spawn(service_accounts::run_root_ca(it.context.clone(), it.root_ca()));
    assert_eq!(it.next_write().await["data"]["ca.crt"], old);
    let new = it.write_ca(2100);
    assert_eq!(it.next_write().await["data"]["ca.crt"], new);
}

#[tokio::test]
async fn a_new_root_ca_is_published_as_a_new_trust_bundle() {
    let mut it = Fixture::new();
    it.write_ca(2100);
    it.list::<ClusterTrustBundle>(json!([]));
    tokio::spawn(trust_bundle::run(it.context.clone(), it.root_ca()));
    let old = it.next_write().await;
    let pem = it.write_ca(2100);
    let new = it.next_write().await;
    assert_eq!(new["spec"]["trustBundle"], pem);
    assert_ne!(new["metadata"]["name"], old["metadata"]["name"]);
}

#[tokio::test]
async fn token_secrets_get_the_new_root_ca_and_new_tokens_get_the_new_key() {
    let mut it = Fixture::new();
    let old = it.write_ca(2100);
    it.list::<ServiceAccount>(json!([{"metadata": {"namespace": "n", "name": "a"}}]));
    let annotations = json!({"kubernetes.io/service-account.name": "a"});
    let metadata = json!({"namespace": "n", "name": "s", "annotations": annotations});
    let secret = json!({"metadata": metadata, "type": "kubernetes.io/service-account-token"});
    it.list::<Secret>(json!([secret]));
    let key = it.follow(|reader, files| reader.read_signing_key(&files.key));
    tokio::spawn(account_tokens::run(it.context.clone(), Some(key.clone()), it.root_ca()));
    assert_eq!(decode(&it.next_write().await["data"]["ca.crt"]), old);

    let new = it.write_ca(2100);
    assert_eq!(decode(&it.next_write().await["data"]["ca.crt"]), new);
    let keys = PublicKey::read_all(&new).unwrap();
    let reloaded = async {
        let mut pulse = tokio::time::interval(CHECK_INTERVAL / 20);
        while key.current().public().id() != keys[0].id() {
            pulse.tick().await;
        }
    };
    tokio::time::timeout(20 * CHECK_INTERVAL, reloaded).await.expect("the new key in time");
    let changed = Update::Applied(serde_json::from_value(secret).unwrap());
    it.context.informer::<Secret>().apply(changed);
    let token = decode(&it.next_write().await["data"]["token"]);
    assert!(Token::read(&token).unwrap().verify(&keys).is_ok());
}

#[tokio::test]
async fn a_waiting_request_is_signed_when_an_expired_ca_is_replaced() {
    let mut it = Fixture::new();
    it.write_ca(2000);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let request = rcgen::CertificateParams::default().serialize_request(&key).unwrap();
    let request = ByteString(request.pem().unwrap().into_bytes());
    it.list::<CertificateSigningRequest>(json!([{
        "metadata": {"name": "r"},
        "spec": {"request": request, "signerName": CLIENT, "usages": ["client auth"]},
        "status": {"conditions": [{"type": "Approved", "status": "True"}]},
    }]));
    let signers = Signers::from_authority(&it.follow(FileReader::read_authority));
    tokio::spawn(signing::run(it.context.clone(), signers));
    let new = Certificate::from_pem(&it.write_ca(2100)).unwrap();
    let issued = decode(&it.next_write().await["status"]["certificate"]);
    assert!(Certificate::from_pem(&issued).unwrap().is_signed_by(&new));
}
