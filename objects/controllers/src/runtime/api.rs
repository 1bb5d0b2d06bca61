//! Calls to the API server for one kind, with the verbs and parameters of `kube::Api`.
//!
//! `kube::Api` compiles each call and three JSON readers for every kind, which costs megabytes.
//! Here all kinds share one way to send. Invariant: a kind is read only from text (`parse`) and
//! written only to a `Value`, so the binary has one reader and one writer for it.

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use kube::api::{DeleteParams, GetParams, ListMeta, ListParams, Patch, PatchParams, PostParams};
use kube::core::Request;
use kube::{Client, Error, Resource, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

type HttpRequest = Result<http::Request<Vec<u8>>, kube::core::request::Error>;

/// The objects of a kind, in one namespace or in all.
#[derive(Clone)]
pub struct Api<K> {
    pub(crate) endpoint: ResourceEndpoint,
    kind: PhantomData<fn() -> K>,
}

/// An [`Api`] without its type.
#[derive(Clone)]
pub(crate) struct ResourceEndpoint {
    pub(crate) client: Client,
    pub(crate) requests: Request,
    pub(crate) metadata_only: bool,
}

/// A call that is sent when it is awaited.
#[must_use]
pub(crate) struct ApiCall<T> {
    response: BoxFuture<'static, Result<String>>,
    read: fn(Result<String>) -> Result<T>,
}

#[derive(Deserialize)]
pub(crate) struct ListPage<K> {
    #[serde(default)]
    pub(crate) metadata: ListMeta,
    items: Option<Vec<K>>,
}

impl<K: Resource<DynamicType = ()>> Api<K> {
    /// The objects of the whole cluster.
    pub fn all(client: Client) -> Self {
        Self::all_with(client, &())
    }

    /// The objects of one namespace.
    pub fn namespaced(client: Client, namespace: &str) -> Self {
        Self::namespaced_with(client, namespace, &())
    }
}

impl<K: Resource> Api<K> {
    pub(crate) fn all_with(client: Client, kind: &K::DynamicType) -> Self {
        Self::namespaced_with(client, "", kind)
    }

    /// An empty namespace stands for the whole cluster.
    pub(crate) fn namespaced_with(client: Client, namespace: &str, kind: &K::DynamicType) -> Self {
        let requests = requests_for(&K::api_version(kind), namespace, &K::plural(kind));
        let endpoint = ResourceEndpoint { client, requests, metadata_only: K::metadata_api() };
        Self { endpoint, kind: PhantomData }
    }
}

fn requests_for(api_version: &str, namespace: &str, plural: &str) -> Request {
    let root = if api_version.contains('/') { "apis" } else { "api" };
    Request::new(match namespace {
        "" => format!("/{root}/{api_version}/{plural}"),
        _ => format!("/{root}/{api_version}/namespaces/{namespace}/{plural}"),
    })
}

impl<K: DeserializeOwned> Api<K> {
    pub(crate) fn get(&self, name: &str) -> ApiCall<K> {
        self.endpoint.get(name).returning()
    }

    /// `None` if the object does not exist.
    pub(crate) fn get_opt(&self, name: &str) -> ApiCall<Option<K>> {
        let read = |response: Result<String>| match response {
            Err(Error::Api(status)) if status.is_not_found() => Ok(None),
            other => parse(&other?).map(Some),
        };
        ApiCall { response: self.endpoint.get(name).response, read }
    }

    pub(crate) fn list(&self, params: &ListParams) -> ApiCall<ListPage<K>> {
        self.endpoint.list(params).returning()
    }

    pub(crate) fn patch(
        &self,
        name: &str,
        params: &PatchParams,
        patch: &Patch<Value>,
    ) -> ApiCall<K> {
        self.endpoint.patch(name, params, patch).returning()
    }

    pub(crate) fn patch_status(
        &self,
        name: &str,
        params: &PatchParams,
        patch: &Patch<Value>,
    ) -> ApiCall<K> {
        self.call(|to| to.patch_subresource("status", name, params, patch)).returning()
    }

    pub(crate) fn delete(&self, name: &str, params: &DeleteParams) -> ApiCall<()> {
        self.call(|to| to.delete(name, params))
    }

    /// Any other call. Its response is read only after [`ApiCall::returning`].
    pub(crate) fn call(&self, request: impl FnOnce(&Request) -> HttpRequest) -> ApiCall<()> {
        self.endpoint.send(request(&self.endpoint.requests))
    }
}

impl<K: DeserializeOwned + Serialize> Api<K> {
    pub(crate) fn create(&self, params: &PostParams, object: &K) -> ApiCall<K> {
        self.call(|to| to.create(params, body(object))).returning()
    }

    pub(crate) fn replace(&self, name: &str, params: &PostParams, object: &K) -> ApiCall<K> {
        self.call(|to| to.replace(name, params, body(object))).returning()
    }

    pub(crate) fn replace_status(&self, name: &str, params: &PostParams, object: &K) -> ApiCall<K> {
        self.call(|to| to.replace_subresource("status", name, params, body(object))).returning()
    }
}

impl ResourceEndpoint {
    fn get(&self, name: &str) -> ApiCall<()> {
        let get = if self.metadata_only { Request::get_metadata } else { Request::get };
        self.send(get(&self.requests, name, &GetParams::default()))
    }

    pub(crate) fn list(&self, params: &ListParams) -> ApiCall<()> {
        let list = if self.metadata_only { Request::list_metadata } else { Request::list };
        self.send(list(&self.requests, params))
    }

    fn patch(&self, name: &str, params: &PatchParams, patch: &Patch<Value>) -> ApiCall<()> {
        self.send(match self.metadata_only {
            true => self.requests.patch_metadata(name, params, patch),
            false => self.requests.patch(name, params, patch),
        })
    }

    fn send(&self, request: HttpRequest) -> ApiCall<()> {
        let client = self.client.clone();
        let response =
            async move { client.request_text(request.map_err(Error::BuildRequest)?).await };
        ApiCall { response: Box::pin(response), read: |response| response.map(drop) }
    }
}

impl<T> ApiCall<T> {
    /// The same call, with its response read as another type.
    pub(crate) fn returning<R: DeserializeOwned>(self) -> ApiCall<R> {
        ApiCall { response: self.response, read: |response| parse(&response?) }
    }
}

impl<T> Future for ApiCall<T> {
    type Output = Result<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        let read = self.read;
        self.response.as_mut().poll(context).map(read)
    }
}

impl<K> ListPage<K> {
    pub(crate) fn items(&self) -> &[K] {
        self.items.as_deref().unwrap_or_default()
    }
}

pub(crate) fn parse<T: DeserializeOwned>(text: &str) -> Result<T> {
    serde_json::from_str(text)
        .or_else(|_| serde_json::from_str(&with_zero_times(text)))
        .map_err(Error::SerdeError)
}

/// Compat: Go writes its zero time as `null`, also in the two fields where our types need a time.
/// Inside a JSON string quotes are escaped, so no text of a user matches.
fn with_zero_times(text: &str) -> String {
    text.replace(r#""lastTransitionTime":null"#, r#""lastTransitionTime":"0001-01-01T00:00:00Z""#)
        .replace(r#""lastObservedTime":null"#, r#""lastObservedTime":"0001-01-01T00:00:00Z""#)
}

pub(crate) fn body(object: &impl Serialize) -> Vec<u8> {
    json!(object).to_string().into_bytes()
}
