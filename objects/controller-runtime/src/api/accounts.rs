//! Per-controller credentials. Each controller authenticates as its own ServiceAccount in
//! `kube-system` and can do only what that account's role allows.
//!
//! Invariants: the process's own user creates an account when the controller starts, and again if
//! it is missing. It requests a token when the controller sends its first request, and a new token
//! before the old one expires. Informers, events and the leader lease use the process's own user.
//!
//! Compat: as with kube-controller-manager's `--use-service-account-credentials`, the accounts have
//! the names to which Kubernetes' bootstrap roles are bound.

use std::sync::Arc;
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, Response, StatusCode};
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::Client;
use kube::api::PostParams;
use kube::client::Body;
use parking_lot::Mutex;
use tokio::time::Instant;
use tower::{BoxError, service_fn};

use crate::api::{Api, body};
use crate::connect::AnonymousClient;
use crate::error::{is_already_exists, is_not_found};

const NAMESPACE: &str = "kube-system";
/// The requested lifetime of a token. *Source*: kube-controller-manager requests one hour.
const TOKEN_SECONDS: u32 = 3600;
/// The longest pause between attempts to create an account ahead of its use.
const CREATION_PAUSE_MAX: Duration = Duration::from_mins(5);

/// A factory for clients that authenticate as the controllers' ServiceAccounts.
#[derive(Clone)]
pub(crate) struct Accounts {
    /// A client that authenticates as the process's own user.
    owner: Client,
    anonymous: AnonymousClient,
}

impl Accounts {
    pub(crate) fn new(owner: Client, anonymous: AnonymousClient) -> Self {
        Self { owner, anonymous }
    }

    /// Creates an account before its first use. A store that is full by then would reject it, and
    /// the controller could not finish the deletions that free space.
    pub(crate) async fn create_ahead(self, name: &'static str) {
        let accounts = Api::namespaced(self.owner, NAMESPACE);
        let mut pause = Duration::from_secs(1);
        // The name is fixed, so a creation with an unknown outcome is safe to repeat.
        while let Err(error) = create_account(&accounts, name).await {
            tracing::debug!(name, %error, "the ServiceAccount was not created, retrying");
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(CREATION_PAUSE_MAX);
        }
    }

    /// Returns a client that authenticates with the token of this ServiceAccount.
    pub(crate) fn client(&self, name: &'static str) -> Client {
        let accounts = Api::namespaced(self.owner.clone(), NAMESPACE);
        let account = Arc::new(Account { name, accounts, token: Mutex::default() });
        let anonymous = self.anonymous.0.clone();
        let send = service_fn(move |request| {
            let (account, anonymous) = (Arc::clone(&account), anonymous.clone());
            async move { account.send(&anonymous, request).await.map_err(BoxError::from) }
        });
        Client::new(send, self.owner.default_namespace())
    }
}

struct AccountToken {
    header: HeaderValue,
    renew_at: Instant,
}

struct Account {
    name: &'static str,
    accounts: Api<ServiceAccount>,
    token: Mutex<Option<AccountToken>>,
}

impl Account {
    async fn send(
        &self,
        anonymous: &Client,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, kube::Error> {
        request.headers_mut().insert(AUTHORIZATION, self.header().await?);

        let response = anonymous.send(request).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            // Discard the token, because the account was deleted or the server's signing key has
            // changed.
            *self.token.lock() = None;
        }
        Ok(response)
    }

    async fn header(&self) -> Result<HeaderValue, kube::Error> {
        let now = Instant::now();
        if let Some(token) = self.token.lock().as_ref().filter(|token| now < token.renew_at) {
            return Ok(token.header.clone());
        }
        // Several requests may fetch a token concurrently. That is harmless, because each gets a
        // valid token.
        let issued = match self.request_token().await {
            Err(error) if is_not_found(&error) => {
                create_account(&self.accounts, self.name).await?;
                self.request_token().await
            }
            other => other,
        }?;
        let token = issued.status.and_then(|status| status.token).unwrap_or_default();
        let mut header = HeaderValue::try_from(format!("Bearer {token}"))
            .map_err(|error| kube::Error::Service(error.into()))?;
        header.set_sensitive(true);
        let seconds = issued.spec.and_then(|spec| spec.expiration_seconds);
        let seconds = seconds.and_then(|seconds| u32::try_from(seconds).ok());
        let lifetime = Duration::from_secs(seconds.unwrap_or(TOKEN_SECONDS).into());
        let token = AccountToken { header: header.clone(), renew_at: now + lifetime * 3 / 4 };
        *self.token.lock() = Some(token);
        Ok(header)
    }

    async fn request_token(&self) -> Result<TokenRequest, kube::Error> {
        let spec = TokenRequestSpec {
            expiration_seconds: Some(TOKEN_SECONDS.into()),
            ..TokenRequestSpec::default()
        };
        let request = TokenRequest { spec: Some(spec), ..TokenRequest::default() };
        let (params, request) = (PostParams::default(), body(&request));
        let call =
            self.accounts.call(|to| to.create_subresource("token", self.name, &params, request));
        call.returning().await
    }
}

async fn create_account(accounts: &Api<ServiceAccount>, name: &str) -> Result<(), kube::Error> {
    let mut account = ServiceAccount::default();
    account.metadata.name = Some(name.to_owned());
    match accounts.create(&PostParams::default(), &account).await {
        Err(error) if is_already_exists(&error) => Ok(()),
        other => other.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns a client for a fake server that records each request with its credential and
    /// responds with the result of `respond`.
    fn server(
        seen: &Arc<Mutex<Vec<String>>>,
        respond: impl Fn(usize, &str) -> (u16, Value) + Clone + Send + 'static,
    ) -> Client {
        let seen = Arc::clone(seen);
        let send = service_fn(move |request: Request<Body>| {
            let presented =
                request.headers().get(AUTHORIZATION).map(|it| it.to_str().expect("text"));
            let line = format!("{} {}", request.method(), request.uri().path());
            let mut seen = seen.lock();
            let (code, body) = respond(seen.len(), &line);
            seen.push(format!("{line} {}", presented.unwrap_or("-")));
            let response =
                Response::builder().status(code).body(Body::from(body.to_string().into_bytes()));
            async move { Ok::<_, BoxError>(response.expect("a response")) }
        });
        Client::new(send, "default")
    }

    #[tokio::test(start_paused = true)]
    async fn account_is_created_ahead_although_the_first_attempts_fail() {
        let by_owner = Arc::default();
        let owner = server(&by_owner, |count, _| match count {
            0..3 => (
                500,
                json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "code": 500,
                "status": "Failure", "reason": "InternalError", "message": "timed out"}),
            ),
            _ => (201, json!({"metadata": {"name": "job-controller"}})),
        });
        Accounts::new(owner.clone(), AnonymousClient(owner)).create_ahead("job-controller").await;
        assert_eq!(*by_owner.lock(), ["POST /api/v1/namespaces/kube-system/serviceaccounts -"; 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn service_account_is_created_once_and_its_token_is_renewed() {
        let (by_owner, by_account) = (Arc::default(), Arc::default());
        let owner = server(&by_owner, |count, line| match (count, line) {
            (0, _) => (
                404,
                json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "code": 404,
                "status": "Failure", "reason": "NotFound", "message": "not found"}),
            ),
            (_, line) if line.ends_with("/token") => (
                201,
                json!({
                    "spec": {"audiences": [], "expirationSeconds": 1000},
                    "status": {
                        "token": format!("t{count}"),
                        "expirationTimestamp": "2030-01-01T00:00:00Z",
                    },
                }),
            ),
            _ => (201, json!({"metadata": {"name": "job-controller"}})),
        });
        let reject_third = |count: usize, _: &str| (if count == 2 { 401 } else { 200 }, json!({}));
        let anonymous = AnonymousClient(server(&by_account, reject_third));
        let client = Accounts::new(owner, anonymous).client("job-controller");
        let send_request = async || {
            let request = Request::get("/version").body(Body::empty()).expect("a request");
            client.send(request).await.expect("a response");
        };
        send_request().await;
        tokio::time::advance(Duration::from_secs(749)).await;
        send_request().await;
        tokio::time::advance(Duration::from_secs(1)).await;
        send_request().await;
        send_request().await;
        let token = "POST /api/v1/namespaces/kube-system/serviceaccounts/job-controller/token -";
        let created = "POST /api/v1/namespaces/kube-system/serviceaccounts -";
        assert_eq!(*by_owner.lock(), [token, created, token, token, token]);
        let presented = ["t2", "t2", "t3", "t4"].map(|it| format!("GET /version Bearer {it}"));
        assert_eq!(*by_account.lock(), presented, "a rejected token is not sent again");
    }
}
