//! Opens connections to a server through an HTTP or SOCKS5 proxy.
//!
//! Invariant: no error contains the URL of a proxy, because that URL may contain a password.
//!
//! Must not know: how the proxy was chosen.

use http::{HeaderValue, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::rt::TokioIo;
use k8s_openapi::ByteString;
use serde_json::json;
use tokio::net::TcpStream;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt as _};

use super::ConnectError;

/// A service that opens a TCP connection to the host of a URL.
pub(super) type Connector = BoxCloneSyncService<Uri, TokioIo<TcpStream>, BoxError>;

/// Returns a connector that goes through `proxy`, or that connects directly if there is none.
pub(super) fn build_connector(
    tcp: HttpConnector,
    proxy: Option<&Uri>,
) -> Result<Connector, ConnectError> {
    let Some(proxy) = proxy else { return Ok(Connector::new(tcp.map_err(BoxError::from))) };
    let authority = proxy.authority().map_or("", |it| it.as_str());
    let login = authority.rsplit_once('@').map(|(login, _)| {
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        (unescape(user), unescape(password))
    });
    let host = proxy.host().unwrap_or_default();
    let unusable = || ConnectError::Proxy(host.to_owned());
    let address = |default_port: u16| {
        let port = proxy.port_u16().unwrap_or(default_port);
        format!("http://{host}:{port}").parse::<Uri>().map_err(|_| unusable())
    };
    // Compat: a proxy without a scheme is an HTTP proxy.
    match proxy.scheme_str().unwrap_or("http") {
        "http" => {
            let mut tunnel = Tunnel::new(address(80)?, tcp);
            if let Some((user, password)) = login {
                let encoded = json!(ByteString(format!("{user}:{password}").into_bytes()));
                let header = format!("Basic {}", encoded.as_str().unwrap_or_default());
                tunnel = tunnel.with_auth(HeaderValue::try_from(header).map_err(|_| unusable())?);
            }
            Ok(Connector::new(tunnel.map_err(BoxError::from)))
        }
        "socks5" | "socks5h" => {
            let mut socks = SocksV5::new(address(1080)?, tcp);
            if let Some((user, password)) = login {
                socks = socks.with_auth(user, password);
            }
            Ok(Connector::new(socks.map_err(BoxError::from)))
        }
        _ => Err(unusable()),
    }
}

/// Decodes the `%` escapes in the user name or password of a URL.
fn unescape(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let escape = part.split_at_checked(2);
        let escape = escape.and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((b'%', part));
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[test]
    fn unsupported_proxy_is_reported_without_its_password() {
        let proxy = "https://user:secret@proxy.example:3128".parse().expect("a URL");
        let error = build_connector(HttpConnector::new(), Some(&proxy)).expect_err("it needs TLS");
        let message = error.to_string();
        assert!(message.contains("proxy.example") && !message.contains("secret"), "{message}");
    }

    #[tokio::test]
    async fn socks_proxy_is_asked_for_the_server_by_name() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let proxy = format!("socks5://{}", listener.local_addr().expect("an address"));
        let connector = build_connector(HttpConnector::new(), Some(&proxy.parse().expect("a URL")));
        let server = Uri::from_static("https://api.invalid");
        tokio::spawn(connector.expect("supported").oneshot(server));
        let (mut stream, _) = listener.accept().await.expect("a connection");
        stream.read_exact(&mut [0; 3]).await.expect("a greeting");
        stream.write_all(&[5, 0]).await.expect("sent");
        let mut request = [0; 18];
        stream.read_exact(&mut request).await.expect("a request");
        assert_eq!(&request, b"\x05\x01\x00\x03\x0bapi.invalid\x01\xbb");
    }
}
