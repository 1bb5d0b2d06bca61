//! A typed API client for one kind, with the verbs and parameters of `kube::Api`.
//!
//! `kube::Api` compiles every call and three JSON deserializers for each kind, which adds megabytes
//! to the binary. Here all kinds share one code path for sending. Invariant: a kind is deserialized
//! only from text (`parse`) and serialized only to a `Value`, so the binary has one deserializer
//! and one serializer for it.

pub(crate) mod accounts;
mod confirm;
pub mod discovery;
pub mod disrupt;
pub(crate) mod json;
pub mod paths;
pub mod rate;
pub mod requests;
pub mod reviews;
mod update;

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use json::restore_times;
use kube::api::{DeleteParams, ListMeta, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, Error, Resource, Result};
use paths::{HttpRequest, ResourcePath};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use json::{body, parse};

/// A client for the objects of one kind, in one namespace or in all.
#[derive(Clone)]
pub struct Api<K> {
    /// The client and the URL path for this resource.
    pub endpoint: ResourceEndpoint,
    kind: PhantomData<fn() -> K>,
}

/// The untyped part of an [`Api`]: its client and resource path.
#[derive(Clone)]
pub struct ResourceEndpoint {
    /// The client that sends the requests.
    pub client: Client,
    /// The URL path from which the requests are built.
    pub path: ResourcePath,
}

/// An API request that is sent when it is awaited.
#[must_use]
pub struct ApiCall<T> {
    response: BoxFuture<'static, Result<String>>,
    read: fn(Result<String>) -> Result<T>,
}

/// One page of a list.
#[derive(Deserialize)]
pub struct ListPage<K> {
    /// The list metadata, which contains the continue token for the next page.
    #[serde(default)]
    pub metadata: ListMeta,
    items: Option<Vec<K>>,
}

impl<K: Resource<DynamicType = ()>> Api<K> {
    /// Creates a client for the objects of the whole cluster.
    pub fn all(client: Client) -> Self {
        Self::all_with(client, &())
    }

    /// Creates a client for the objects of one namespace.
    pub fn namespaced(client: Client, namespace: &str) -> Self {
        Self::namespaced_with(client, namespace, &())
    }
}

impl<K: Resource> Api<K> {
    /// Creates a client for the objects of a dynamic kind in all namespaces.
    pub fn all_with(client: Client, kind: &K::DynamicType) -> Self {
        Self::namespaced_with(client, "", kind)
    }

    /// Creates a client for a kind that is given at run time. An empty namespace means the whole
    /// cluster.
    pub fn namespaced_with(client: Client, namespace: &str, kind: &K::DynamicType) -> Self {
        let path = ResourcePath::new(&K::api_version(kind), namespace, &K::plural(kind));
        let endpoint =
            ResourceEndpoint { client, path: path.with_metadata_only(K::metadata_api()) };
        Self { endpoint, kind: PhantomData }
    }
}

impl<K: DeserializeOwned> Api<K> {
    /// Reads an object.
    pub fn get(&self, name: &str) -> ApiCall<K> {
        self.call(|to| to.get(name)).returning()
    }

    /// Fetches an object, returning `None` if it does not exist.
    pub fn get_opt(&self, name: &str) -> ApiCall<Option<K>> {
        let read = |response: Result<String>| match response {
            // A 404 without this reason may come from a proxy, and says nothing about the object.
            Err(Error::Api(status)) if status.reason == "NotFound" => Ok(None),
            other => parse(&other?).map(Some),
        };
        ApiCall { response: self.call(|to| to.get(name)).response, read }
    }

    /// Lists one page of objects.
    pub fn list(&self, params: &ListParams) -> ApiCall<ListPage<K>> {
        self.call(|to| to.list(params)).returning()
    }

    /// Patches an object.
    pub fn patch(&self, name: &str, params: &PatchParams, patch: &Patch<Value>) -> ApiCall<K> {
        self.call(|to| to.patch(name, params, patch)).returning()
    }

    /// Patches the status of an object.
    pub fn patch_status(
        &self,
        name: &str,
        params: &PatchParams,
        patch: &Patch<Value>,
    ) -> ApiCall<K> {
        self.call(|to| to.patch_subresource("status", name, params, patch)).returning()
    }

    /// Deletes an object.
    pub fn delete(&self, name: &str, params: &DeleteParams) -> ApiCall<()> {
        self.call(|to| to.delete(name, params))
    }

    /// Builds an arbitrary request. Its response is discarded unless [`ApiCall::returning`] is
    /// called.
    pub fn call(&self, request: impl FnOnce(&ResourcePath) -> HttpRequest) -> ApiCall<()> {
        self.endpoint.send(request(&self.endpoint.path))
    }
}

impl<K: DeserializeOwned + Serialize> Api<K> {
    /// Creates an object.
    pub fn create(&self, params: &PostParams, object: &K) -> ApiCall<K> {
        self.call(|to| to.create(params, body(object))).returning()
    }

    /// Updates an object.
    pub fn replace(&self, name: &str, params: &PostParams, object: &K) -> ApiCall<K> {
        self.call(|to| to.replace(name, params, body(object))).returning()
    }

    /// Updates the status of an object.
    pub fn replace_status(&self, name: &str, params: &PostParams, object: &K) -> ApiCall<K> {
        self.call(|to| to.replace_subresource("status", name, params, body(object))).returning()
    }
}

impl ResourceEndpoint {
    pub(crate) fn send(&self, request: HttpRequest) -> ApiCall<()> {
        let (client, request) = (self.client.clone(), request.map(|it| it.map(restore_times)));
        let response =
            async move { client.request_text(request.map_err(Error::BuildRequest)?).await };
        ApiCall { response: Box::pin(response), read: |response| response.map(drop) }
    }
}

impl<T> ApiCall<T> {
    /// Makes the call return its response as text.
    pub(crate) fn returning_text(self) -> ApiCall<String> {
        ApiCall { response: self.response, read: |response| response }
    }

    /// Makes the call parse its response as type `R`.
    pub fn returning<R: DeserializeOwned>(self) -> ApiCall<R> {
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
    /// Returns the objects of this page.
    pub fn items(&self) -> &[K] {
        self.items.as_deref().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Node;
    use kube::client::Body;

    use super::*;

    #[tokio::test]
    async fn only_the_api_server_can_report_an_object_as_absent() {
        let status = r#"{"status": "Failure", "reason": "NotFound", "code": 404}"#;
        for (body, is_absent) in [(status, true), ("404 page not found", false)] {
            let respond = tower::service_fn(move |_| async move {
                http::Response::builder().status(404).body(Body::from(body.as_bytes().to_vec()))
            });
            let found = Api::<Node>::all(Client::new(respond, "default")).get_opt("a").await;
            assert_eq!(matches!(found, Ok(None)), is_absent, "{body}");
        }
    }
}
