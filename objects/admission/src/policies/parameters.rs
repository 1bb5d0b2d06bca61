//! Looks up the objects that a binding passes to its admission policy as `params`.

use std::sync::Arc;

use api_base::selector::LabelSelector;
use api_base::status::Status;
use api_base::tables::read::text;
use api_storage::cache::{Cache, CacheError, Object};
use registry::ServedResource;
use registry::admission::ClusterView;
use resources::admissionregistration::parameter_kind::ParameterKind;
use schema::Value;

/// The parameters of a policy cannot be found. Compat: the messages are kube-apiserver's.
#[derive(Debug, thiserror::Error)]
pub(super) enum ParameterError {
    #[error("failed to find resource referenced by paramKind: '{0}'")]
    UnknownKind(ParameterKind),
    #[error("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")]
    UnexpectedNamespace,
    #[error(
        "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"
    )]
    MissingNamespace,
    #[error("no params found for policy binding with `Deny` parameterNotFoundAction")]
    NotFound,
    #[error(transparent)]
    Cache(#[from] CacheError),
    #[error(transparent)]
    Undecodable(#[from] serde_json::Error),
    #[error(transparent)]
    Lookup(#[from] Status),
}

/// A binding's `paramRef`.
#[derive(Debug)]
pub(super) struct ParameterReference {
    /// The namespace of the parameter objects. Empty means the namespace of the request.
    namespace: String,
    /// The name of the parameter object. Empty if the selector is used instead.
    name: String,
    selector: LabelSelector,
    is_required: bool,
}

impl ParameterReference {
    pub(super) fn read(reference: &Value) -> Self {
        let selector = LabelSelector::from_object(&reference["selector"]);
        Self {
            namespace: text(reference, "namespace").to_owned(),
            name: text(reference, "name").to_owned(),
            selector: selector.unwrap_or_else(|_| LabelSelector::nothing()),
            is_required: reference["parameterNotFoundAction"] == "Deny",
        }
    }

    /// Returns the parameter objects for a request in `request_namespace`, in the API version of
    /// `resource`.
    ///
    /// *Errors*: the reference does not fit the scope of the kind, or required parameters are
    /// missing.
    pub(super) async fn find(
        &self,
        cluster: ClusterView<'_>,
        resource: &ServedResource,
        request_namespace: &str,
    ) -> Result<Vec<Value>, ParameterError> {
        let namespace = self.namespace_for(resource, request_namespace)?;
        let objects = self.select(cluster.cache(resource), namespace).await;
        let mut found = Vec::new();
        for object in objects? {
            let stored = serde_json::from_slice(&object.json())?;
            let served = cluster.convert(resource, stored);
            found.push(served?);
        }
        if found.is_empty() && self.is_required {
            return Err(ParameterError::NotFound);
        }
        Ok(found)
    }

    fn namespace_for<'a>(
        &'a self,
        resource: &ServedResource,
        request_namespace: &'a str,
    ) -> Result<Option<&'a str>, ParameterError> {
        match (resource.namespaced(), self.namespace.as_str(), request_namespace) {
            (false, "", _) => Ok(None),
            (false, ..) => Err(ParameterError::UnexpectedNamespace),
            (true, "", "") => Err(ParameterError::MissingNamespace),
            (true, "", namespace) | (true, namespace, _) => Ok(Some(namespace)),
        }
    }

    async fn select(
        &self,
        cache: &Cache,
        namespace: Option<&str>,
    ) -> Result<Vec<Arc<Object>>, CacheError> {
        if !self.name.is_empty() {
            // A parameter object that was just created may not be cached yet, so a cache miss falls
            // back to a consistent read.
            return Ok(match cache.peek(namespace, &self.name) {
                Some(object) => vec![object],
                None => Vec::from_iter(cache.get(namespace, &self.name, None).await?),
            });
        }
        let mut objects = match namespace {
            Some(namespace) => cache.all_in_namespace(namespace).await?,
            None => cache.contents().await?.1,
        };
        objects.retain(|object| self.selector.matches(object.labels()));
        Ok(objects)
    }
}
