//! Looks up the default class for the DefaultStorageClass and DefaultIngressClass plugins.

use api_base::status::Status;
use api_base::tables::read::text;
use api_storage::cache::ListQuery;
use registry::admission::{ClusterView, ResourceId};
use resources::default_class::default_index;
use schema::Value;

/// Returns the name of the default class among all currently stored classes.
pub(super) async fn find_name(
    cluster: ClusterView<'_>,
    classes: ResourceId<'_>,
    annotations: &[&str],
) -> Result<Option<String>, Status> {
    // Compat: kube-apiserver may miss a class that was just created; this list includes it.
    let listed = cluster.list(classes, ListQuery::default()).await?;
    let classes = listed.iter().map(|class| serde_json::from_slice(&class.json()));
    let classes: Vec<Value> = classes.collect::<Result<_, _>>().map_err(Status::internal)?;
    let index = default_index(&classes.iter().collect::<Vec<_>>(), annotations);
    Ok(index.map(|index| text(&classes[index], "metadata.name").to_owned()))
}
