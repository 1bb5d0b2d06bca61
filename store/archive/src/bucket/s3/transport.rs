//! Sends the HTTP requests of the S3 client, and decides which failures it retries.
//!
//! Invariant: a transfer fails because it stalls, and not because it is long. Each response is
//! received whole, so that a broken one is retried like a broken request. Its size is bounded,
//! because large files are requested in ranges.
//!
//! Must not know: the S3 operations.

use std::error::Error;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use reqwest::header::{CONTENT_RANGE, RANGE};
use reqwest::{Body, Client, NoProxy, Proxy, Request, StatusCode};
use rustls::ClientConfig;
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The slowest upload that is awaited: 256 kbit/s. The kernel ends a connection that stops taking
/// data, but buffers and proxies can take a whole part, and then hide its progress.
const UPLOAD_BYTES_PER_S_MIN: f64 = 32_000.0;
/// The retries for a server that has never responded, whose address is probably wrong.
const FIRST_RETRIES: u32 = 3;

type Failure = Box<dyn Error + Send + Sync>;

#[derive(Debug)]
pub(super) struct Connector {
    pub(super) tls: ClientConfig,
    pub(super) stall_timeout: Duration,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let failed = |error| object_store::Error::Generic { store: "S3", source: Box::new(error) };
        let read = |key| options.get_config_value(&key);
        let mut builder = Client::builder()
            .user_agent(concat!("engram/", env!("CARGO_PKG_VERSION")))
            .tls_backend_preconfigured(self.tls.clone())
            .https_only(read(ClientConfigKey::AllowHttp).as_deref() != Some("true"))
            .http1_only()
            .connect_timeout(CONNECT_TIMEOUT);
        #[cfg(target_os = "linux")]
        {
            builder = builder.tcp_user_timeout(self.stall_timeout);
        }
        if let Some(url) = read(ClientConfigKey::ProxyUrl) {
            let exempt = read(ClientConfigKey::ProxyExcludes).unwrap_or_default();
            let proxy = Proxy::all(url).map_err(failed)?;
            builder = builder.proxy(proxy.no_proxy(NoProxy::from_string(&exempt)));
        }
        Ok(HttpClient::new(Transport {
            client: builder.build().map_err(failed)?,
            stall_timeout: self.stall_timeout,
            retries_left: AtomicU32::new(FIRST_RETRIES),
        }))
    }
}

#[derive(Debug)]
struct Transport {
    client: Client,
    stall_timeout: Duration,
    retries_left: AtomicU32,
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let upload_s = request.body().content_length() as f64 / UPLOAD_BYTES_PER_S_MIN;
        let request = Request::try_from(request.map(Body::wrap))
            .map_err(|error| HttpError::new(HttpErrorKind::InvalidRequest, error))?;
        self.exchange(request, Duration::from_secs_f64(upload_s)).await.map_err(|error| {
            let count_down = |left: u32| left.checked_sub(1);
            let left =
                self.retries_left.try_update(Ordering::Relaxed, Ordering::Relaxed, count_down);
            // The client retries the first kind for every method, and never the second. Each
            // request of an archive is safe to repeat.
            let kind = if left.is_ok() { HttpErrorKind::Request } else { HttpErrorKind::Unknown };
            HttpError::new_boxed(kind, error)
        })
    }
}

impl Transport {
    async fn exchange(&self, request: Request, upload: Duration) -> Result<HttpResponse, Failure> {
        let wants_range = request.headers().contains_key(RANGE);
        let sent = timeout(self.stall_timeout + upload, self.client.execute(request)).await;
        let sent = sent.map_err(|_| "the server did not respond in time")?;
        let mut incoming = sent.map_err(reqwest::Error::without_url)?;
        self.retries_left.store(u32::MAX, Ordering::Relaxed);

        let mut response = HttpResponse::new(HttpResponseBody::from(Vec::new()));
        *response.status_mut() = incoming.status();
        *response.headers_mut() = incoming.headers().clone();
        if wants_range && incoming.status() == StatusCode::OK {
            if !incoming.headers().contains_key(CONTENT_RANGE) {
                // The whole file may not fit into memory, and the client rejects it anyway.
                return Ok(response);
            }
            // Compat: `rclone serve s3` returns a range with the status of a whole file.
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        let mut body = Vec::new();
        loop {
            let received = timeout(self.stall_timeout, incoming.chunk()).await;
            match received.map_err(|_| "the response has stalled")? {
                Ok(Some(chunk)) => body.extend_from_slice(&chunk),
                Ok(None) => return Ok(response.map(|_| body.into())),
                Err(error) => return Err(error.without_url().into()),
            }
        }
    }
}
