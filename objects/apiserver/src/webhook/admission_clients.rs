//! Opens the kubeconfigs that the configuration of the admission plugins names.

use std::path::PathBuf;
use std::sync::Arc;

use admission::{
    AdmissionClients, AdmissionConfiguration, ImagePolicy, ImageReviewError, ImageReviewer,
    ImageVerdict,
};
use async_trait::async_trait;
use credentials::reload::Reloading;
use schema::Value;

use super::kubeconfig::read_users;
use super::{ReviewClient, WebhookClient};
use crate::configuration::ConfigurationError;

/// Reads the kubeconfigs of the admission plugins, and reloads them when they change.
///
/// *Errors*: a file is missing or invalid.
pub fn open_admission_clients(
    configuration: &AdmissionConfiguration,
) -> Result<AdmissionClients, ConfigurationError> {
    let follow = |path: PathBuf| Reloading::new(move |reader| read_users(reader, &path));
    Ok(AdmissionClients {
        images: configuration.image_policy.clone().map(open_image_backend).transpose()?,
        mutating: configuration.mutating_kubeconfig.clone().map(follow).transpose()?,
        validating: configuration.validating_kubeconfig.clone().map(follow).transpose()?,
    })
}

#[derive(Debug)]
struct ImageBackend {
    reviews: ReviewClient<ImageVerdict>,
    policy: ImagePolicy,
}

fn open_image_backend(policy: ImagePolicy) -> Result<Arc<dyn ImageReviewer>, ConfigurationError> {
    let client = WebhookClient::open(&policy.kubeconfig, WebhookClient::TIMEOUT_MAX)?;
    let version = "imagepolicy.k8s.io/v1alpha1".to_owned();
    let reviews = ReviewClient::with_backoff(client, version, "ImageReview", policy.backoff);
    Ok(Arc::new(ImageBackend { reviews, policy }))
}

#[async_trait]
#[outline::bodies]
impl ImageReviewer for ImageBackend {
    async fn review(&self, spec: Value) -> Result<Arc<ImageVerdict>, ImageReviewError> {
        let ImagePolicy { allow_ttl, deny_ttl, .. } = self.policy;
        let ttl = |verdict: &ImageVerdict| if verdict.allowed { allow_ttl } else { deny_ttl };
        Ok(self.reviews.review(spec, ttl).await?)
    }
}
