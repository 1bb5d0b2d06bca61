//! Tests the S3 client against a scripted server on the loopback interface, with short timeouts.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{sleep, spawn};

use object_store::ObjectStoreExt as _;
use object_store::path::Path as Key;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::*;

const KEYS: &str = "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret";
const STALL: Duration = Duration::from_secs(1);

trait Stream: Read + Write {}
impl<T: Read + Write> Stream for T {}

/// One request, whose body has not been read yet.
struct Exchange<'a> {
    /// The number of earlier requests.
    number: usize,
    /// The request line and the headers, in lower case.
    head: String,
    stream: BufReader<&'a mut dyn Stream>,
}

impl Exchange<'_> {
    fn read_body(&mut self) {
        let length = self.head.lines().find_map(|it| it.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
        drop(self.stream.read_exact(&mut body));
    }

    fn send(&mut self, text: &str) {
        drop(self.stream.get_mut().write_all(text.as_bytes()));
    }

    /// Sends the head of a response. Further headers may follow the status.
    fn send_head(&mut self, status: &str, length: usize) {
        let headers = format!("etag: e\r\nconnection: close\r\ncontent-length: {length}");
        self.send(&format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n"));
    }

    fn respond(&mut self, status: &str, body: &str) {
        self.read_body();
        self.send_head(status, body.len());
        self.send(body);
    }

    /// Waits until the client gives up.
    fn hang(&mut self) {
        drop(self.stream.read_to_end(&mut Vec::new()));
    }
}

struct MockServer {
    endpoint: String,
    requests: Arc<AtomicUsize>,
}

impl MockServer {
    fn start(handle: fn(&mut Exchange<'_>)) -> Self {
        Self::start_with(None, handle)
    }

    fn start_with(tls: Option<Arc<ServerConfig>>, handle: fn(&mut Exchange<'_>)) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let endpoint = format!("{scheme}://{}", listener.local_addr().unwrap());
        let server = Self { endpoint, requests: Arc::default() };
        let requests = Arc::clone(&server.requests);
        let serve = move |stream: &mut dyn Stream| {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while !head.ends_with("\r\n\r\n") {
                if stream.read_line(&mut head).unwrap_or(0) == 0 {
                    return;
                }
            }
            let number = requests.fetch_add(1, Ordering::Relaxed);
            handle(&mut Exchange { number, head: head.to_lowercase(), stream });
        };
        spawn(move || {
            for mut socket in listener.incoming().flatten() {
                let (serve, tls) = (serve.clone(), tls.clone());
                spawn(move || match tls.map(|it| ServerConnection::new(it).unwrap()) {
                    Some(connection) => serve(&mut StreamOwned::new(connection, socket)),
                    None => serve(&mut socket),
                });
            }
        });
        server
    }

    fn url(&self) -> Url {
        format!("s3://b/p?endpoint={}", self.endpoint).parse().unwrap()
    }

    fn connect(&self, variables: &str) -> Arc<dyn ObjectStore> {
        build_settings(variables).connect(&self.url()).unwrap()
    }

    fn connect_with_short_stalls(&self) -> Arc<dyn ObjectStore> {
        S3Settings { stall_timeout: STALL, ..build_settings(KEYS) }.connect(&self.url()).unwrap()
    }

    fn count(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }
}

fn build_settings(variables: &str) -> S3Settings {
    let pairs = variables.split_whitespace().map(|it| it.split_once('=').unwrap());
    let settings = S3Settings::new(pairs.map(|it| (it.0.to_owned(), it.1.to_owned())));
    S3Settings { pause_max: Duration::from_millis(60), ..settings }
}

async fn get(store: &dyn ObjectStore) -> object_store::Result<bytes::Bytes> {
    store.get(&Key::from("f")).await?.bytes().await
}

#[tokio::test]
async fn slow_transfers_outlast_the_stall_timeout() {
    let server = MockServer::start(|exchange| {
        if exchange.head.starts_with("put") {
            exchange.read_body();
            // A proxy has taken the body, and passes it on slowly.
            sleep(2 * STALL);
            return exchange.send_head("200 OK", 0);
        }
        exchange.send_head("200 OK", 30);
        for _ in 0..30 {
            sleep(STALL / 15);
            exchange.send("x");
        }
    });
    let (store, key) = (server.connect_with_short_stalls(), Key::from("f"));
    let (put, got) = tokio::join!(store.put(&key, vec![0; 1 << 20].into()), get(&*store));
    put.unwrap();
    assert_eq!(got.unwrap().len(), 30);
}

#[tokio::test]
async fn a_stalled_or_broken_response_is_requested_again() {
    let server = MockServer::start(|exchange| match exchange.number {
        0 => exchange.hang(),
        1 => {
            exchange.send_head("200 OK", 100);
            exchange.hang();
        }
        2 => exchange.send_head("200 OK", 100),
        _ => exchange.respond("200 OK", "<ListBucketResult></ListBucketResult>"),
    });
    server.connect_with_short_stalls().list_with_delimiter(None).await.unwrap();
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_upload_that_the_server_stops_reading_is_sent_again() {
    let server = MockServer::start(|exchange| match exchange.number {
        0 => sleep(Duration::from_secs(600)),
        _ => exchange.respond("200 OK", ""),
    });
    let (store, key) = (server.connect_with_short_stalls(), Key::from("f"));
    let put = store.put(&key, vec![0; 8 << 20].into());
    tokio::time::timeout(Duration::from_secs(60), put).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_request_outlasts_many_503s_and_closed_connections() {
    let server = MockServer::start(|exchange| match exchange.number {
        ..15 => exchange.respond("503 Slow Down", "<Error><Code>SlowDown</Code></Error>"),
        15..25 => {}
        _ => exchange.respond("200 OK", "data"),
    });
    assert_eq!(get(&*server.connect(KEYS)).await.unwrap(), "data");
}

#[tokio::test]
async fn retries_end_after_their_timeout() {
    let server = MockServer::start(|exchange| exchange.respond("503 Slow Down", ""));
    let settings = S3Settings { retry_timeout: STALL / 2, ..build_settings(KEYS) };
    let error = get(&*settings.connect(&server.url()).unwrap()).await.unwrap_err();
    assert!(error.to_string().contains("503"), "{error}");
    assert!(server.count() < 20);
}

#[tokio::test]
async fn a_server_that_never_responds_and_a_rejection_are_reported_at_once() {
    let closing = MockServer::start(|_| {});
    get(&*closing.connect(KEYS)).await.unwrap_err();
    assert!(closing.count() <= 4);
    let rejecting = MockServer::start(|exchange| exchange.respond("403 Forbidden", ""));
    get(&*rejecting.connect(KEYS)).await.unwrap_err();
    assert_eq!(rejecting.count(), 1);
}

#[tokio::test]
async fn uploads_have_the_checksum_that_object_lock_requires_unless_it_is_turned_off() {
    let server = MockServer::start(|exchange| {
        let is_put = exchange.head.starts_with("put");
        if is_put && !exchange.head.contains("x-amz-checksum-sha256: ") {
            exchange.respond("400 Bad Request", "");
        } else {
            exchange.respond("200 OK", "<Result><UploadId>1</UploadId></Result>");
        }
    });
    let (store, key) = (server.connect(KEYS), Key::from("f"));
    store.put(&key, "data".into()).await.unwrap();
    store.put_multipart(&key).await.unwrap().put_part("data".into()).await.unwrap();
    let plain = server.connect(&format!("{KEYS} AWS_CHECKSUM_ALGORITHM=none"));
    assert!(plain.put(&key, "data".into()).await.unwrap_err().to_string().contains("400"));
}

#[tokio::test]
async fn a_range_with_the_status_200_is_accepted_only_if_it_is_the_requested_range() {
    let server = MockServer::start(|exchange| match exchange.number {
        0 => exchange.respond("200 OK\r\ncontent-range: bytes 1-2/4", "bc"),
        1 => exchange.respond("200 OK\r\ncontent-range: bytes 0-1/4", "ab"),
        _ => exchange.respond("200 OK", "abcd"),
    });
    let (store, key) = (server.connect(KEYS), Key::from("f"));
    assert_eq!(store.get_range(&key, 1..3).await.unwrap(), "bc");
    store.get_range(&key, 1..3).await.unwrap_err();
    store.get_range(&key, 1..3).await.unwrap_err();
}

/// Returns a certificate like that of `openssl req -x509`, which is its own CA, and its server.
fn start_tls_server(host: &str) -> (tempfile::NamedTempFile, MockServer) {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut wanted = rcgen::CertificateParams::new([host.to_owned()]).unwrap();
    wanted.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let certificate = wanted.self_signed(&key).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, certificate.pem()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ServerConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let private = key.serialize_der().try_into().unwrap();
    let config = builder.with_single_cert(vec![certificate.der().clone()], private).unwrap();
    (file, MockServer::start_with(Some(Arc::new(config)), |it| it.respond("200 OK", "data")))
}

#[tokio::test]
async fn a_self_signed_certificate_is_trusted_only_if_the_bundle_has_it_and_it_names_the_host() {
    let (own, server) = start_tls_server("127.0.0.1");
    let (other, misnamed) = start_tls_server("other.example");
    let trust = |path: &Path| format!("{KEYS} AWS_CA_BUNDLE={}", path.display());
    assert_eq!(get(&*server.connect(&trust(own.path()))).await.unwrap(), "data");
    get(&*server.connect(KEYS)).await.unwrap_err();
    get(&*server.connect(&trust(other.path()))).await.unwrap_err();
    get(&*misnamed.connect(&trust(other.path()))).await.unwrap_err();
    get(&*misnamed.connect(&format!("{KEYS} AWS_ALLOW_INVALID_CERTIFICATES=true"))).await.unwrap();
    for path in ["/dev/null", "/no/such/file"] {
        let error = build_settings(&trust(Path::new(path))).connect(&server.url()).unwrap_err();
        assert!(error.to_string().starts_with("AWS_CA_BUNDLE: "), "{error}");
    }
}

/// The test only builds clients, so it sends no request.
#[test]
fn incomplete_credentials_never_fall_back_to_the_role_of_the_machine() {
    let url = "s3://b?endpoint=http://127.0.0.1:1".parse().unwrap();
    let role = "AWS_METADATA_ENDPOINT=http://127.0.0.1:1";
    for (variables, named) in [
        ("AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY"),
        ("AWS_ACCESS_KEY_ID= AWS_SECRET_ACCESS_KEY=", "AWS_ACCESS_KEY_ID"),
        ("AWS_SESSION_TOKEN=t", "AWS_SESSION_TOKEN"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE=f", "AWS_ROLE_ARN"),
        ("AWS_ROLE_ARN=r", "AWS_WEB_IDENTITY_TOKEN_FILE"),
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://127.0.0.1:1", "AUTHORIZATION_TOKEN_FILE"),
    ] {
        for variables in [variables.to_owned(), format!("{variables} {role}")] {
            let error = build_settings(&variables).connect(&url).unwrap_err().to_string();
            assert!(error.contains("incomplete") && error.contains(named), "{variables}: {error}");
        }
    }
    assert!(build_settings("").connect(&url).unwrap_err().to_string().contains("no credentials"));
    for variables in [role, &format!("{KEYS} AWS_ROLE_ARN=r")] {
        build_settings(variables).connect(&url).unwrap();
    }
}

#[tokio::test]
async fn a_container_role_signs_the_requests() {
    let server = MockServer::start(|exchange| {
        if exchange.head.starts_with("get /role") {
            let role = r#"{"AccessKeyId": "role", "SecretAccessKey": "s", "Token": "t",
                "Expiration": "2999-01-01T00:00:00Z"}"#;
            exchange.respond("200 OK", role);
        } else {
            let is_signed = exchange.head.contains("credential=role/");
            exchange.respond(if is_signed { "200 OK" } else { "403 Forbidden" }, "");
        }
    });
    let token = tempfile::NamedTempFile::new().unwrap();
    let store = server.connect(&format!(
        "AWS_CONTAINER_CREDENTIALS_FULL_URI={0}/role AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE={1} \
         AWS_ACCESS_KEY_ID= AWS_METADATA_ENDPOINT={0}",
        server.endpoint,
        token.path().display()
    ));
    get(&*store).await.unwrap();
    assert_eq!(server.count(), 2);
}
