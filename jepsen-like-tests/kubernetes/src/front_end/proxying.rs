//! Probes of an API server that proxies to extension servers and sits behind an authenticating
//! proxy.

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

use super::extension_server::AGGREGATED;
use super::sockets::{Certificates, begin_review, end_review, websocket};
use super::{PROBE_TIMEOUT, wait_for_page};
use crate::client::Client;
use crate::pause;
use crate::sides::{TOKEN, WORKER_TOKEN};

/// Checks that user headers are trusted only with the right client certificate, and that the server
/// publishes these settings for extension servers.
pub(super) async fn users_in_headers(client: &Client, ca: &Certificates) -> Result<Value> {
    let ann = "X-Login: ann\r\nX-Remote-Uid: 7\r\nX-Remote-Group: a\r\nX-Remote-Group: b\r\n\
               X-Remote-Extra-Some%2Fkey: x";
    let token = format!("Authorization: Bearer {WORKER_TOKEN}");
    let both = format!("{ann}\r\n{token}");
    let cases = [
        (Some(ca.chain("front")), ann, Some("ann")),
        (Some(ca.chain("front")), &both, Some("ann")),
        (Some(ca.chain("front")), &token, Some("worker")),
        (Some(ca.chain("front")), "X-Remote-Group: a", None),
        (Some(ca.chain("other")), ann, None),
        (Some(Certificates::new().chain("front")), ann, None),
        (None, ann, None),
        (None, &both, Some("worker")),
    ];
    let mut seen = Vec::new();
    for (identity, headers, user) in cases {
        let review = end_review(begin_review(client, identity, headers).await?).await?;
        ensure!(review["user"]["username"].as_str() == user, "case {}: {review}", seen.len());
        seen.push(review);
    }
    let path = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let mut map: Value = serde_json::from_str(&wait_for_page(client, path, "X-Login", 1).await?)?;
    // Engram puts its generated CA before the CA from the flag, so compare only the last one.
    let cas = map["data"]["client-ca-file"].take();
    let last = cas.as_str().and_then(|pem| pem.rsplit("BEGIN").next());
    Ok(json!({"users": seen, "data": map["data"], "last client CA": last}))
}

/// Returns the request as an extension server receives it, and checks proxying over upgraded and
/// aborted connections.
pub(super) async fn headers_and_upgrades(client: &Client) -> Result<Value> {
    let sent = [
        ("Impersonate-User", "ann"),
        ("Impersonate-Extra-a%2Fb", "c"),
        ("X-Remote-User", "not-believed"),
        ("X-Remote-Group", "not-believed"),
        ("X-Remote-Extra-a", "not-believed"),
        ("X-Login", "not-believed"),
        ("Connection", "X-Remote-User, X-Hop"),
        ("X-Hop", "1"),
        ("X-Kept", "1"),
        ("Audit-Id", "1"),
    ];
    let response = client.send("GET", "/apis/new.test/v1/trees", &sent, Bytes::new()).await?;
    let echo: Value = serde_json::from_slice(&response.body)?;
    ensure!(echo["headers"]["x-remote-user"] == json!(["ann"]), "{echo}");

    let bearer = format!("Bearer {TOKEN}");
    let known = [("authorization", &*bearer)];
    let socket = websocket(client, "/apis/new.test/v1/trees/oak/exec", &known).await?;
    let mut socket = socket.map_err(|code| anyhow!("the upgrade returned {code}"))?;
    for size in [1, 100_000] {
        let message = Message::binary(vec![7; size]);
        socket.send(message.clone()).await?;
        let back =
            tokio::time::timeout(PROBE_TIMEOUT, socket.next()).await?.context("closed")??;
        ensure!(back == message, "another message came back");
    }
    let ignored = websocket(client, "/apis/new.test/v1/trees", &known).await?.err();
    let rejected = websocket(client, "/apis/new.test/v1/trees/missing", &known).await?.err();
    let torn = client.send("GET", "/apis/new.test/v1/torn", &[], Bytes::new()).await;
    ensure!(
        !torn.is_ok_and(|response| response.status == 200),
        "an aborted response looks complete"
    );
    Ok(json!({"echo": echo, "ignored": ignored, "rejected": rejected}))
}

/// Returns the extension servers' API groups from aggregated discovery, after waiting until three
/// versions are marked `Current` and three are marked `Stale`.
pub(super) async fn discovery(client: &Client) -> Result<Value> {
    let poll = async || {
        let response = client.send("GET", "/apis", &[("Accept", AGGREGATED)], Bytes::new()).await;
        let body = response.map_err(|error| error.to_string())?.body;
        let all: Value = serde_json::from_slice(&body).unwrap_or_default();
        let groups = all["items"].as_array().into_iter().flatten();
        let own: Value =
            groups.filter(|it| it["metadata"].to_string().contains(".test")).cloned().collect();
        let counts = ["Current", "Stale"].map(|word| own.to_string().matches(word).count());
        if counts == [3, 3] { Ok(own) } else { Err(own.to_string()) }
    };
    pause::until("three current and three stale versions", PROBE_TIMEOUT, poll).await
}

/// Returns the extension server's part of each OpenAPI document.
pub(super) async fn open_api(client: &Client) -> Result<Value> {
    let document = async |path, text| -> Result<Value> {
        Ok(serde_json::from_str(&wait_for_page(client, path, text, 1).await?)?)
    };
    let index = document("/openapi/v3", "apis/new.test/v1").await?;
    let v3 = document("/openapi/v3/apis/new.test/v1?hash=1", "openapi").await?;
    let v2 = document("/openapi/v2", "test.new.v1.Tree").await?;
    let accept = [("Accept", "application/com.github.proto-openapi.spec.v2@v1.0+protobuf")];
    let protobuf = client.send("GET", "/openapi/v2", &accept, Bytes::new()).await?.body;
    ensure!(String::from_utf8_lossy(&protobuf).contains("It grows."), "missing in protobuf");
    let (path, tree) = ("/apis/new.test/v1/trees", "test.new.v1.Tree");
    Ok(json!([index["paths"]["apis/new.test/v1"], v3, v2["paths"][path], v2["definitions"][tree]]))
}

/// Checks that requests on which an extension server hangs do not delay other requests, even those
/// to the same server.
pub(super) async fn hanging(client: &Client) -> Result<Value> {
    let hang =
        async || client.another().send("GET", "/apis/new.test/v1/hang", &[], Bytes::new()).await;
    let hanging = futures::future::select_all((0..10).map(|_| Box::pin(hang())));
    let others = async {
        let late = "/apis/new.test/v1/hang?timeout=300ms";
        let late = client.send("GET", late, &[], Bytes::new()).await;
        ensure!(!late.is_ok_and(|response| response.status.as_u16() < 500), "no timeout");
        for path in ["/apis", "/readyz", "/openapi/v3", "/api/v1/pods", "/apis/new.test/v1/trees"] {
            let status = client.send("GET", path, &[], Bytes::new()).await?.status;
            ensure!(status == 200, "{path}: {status}");
        }
        Ok(Value::Null)
    };
    tokio::select! {
        (ended, ..) = hanging => Err(anyhow!("it does not hang: {ended:?}")),
        result = others => result,
    }
}
