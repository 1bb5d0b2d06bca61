//! Tests that custom objects live neither longer nor shorter than their definition and namespace.

use api_storage::storage::testing::Breakable;
use registry::UpdateOptions;

use super::super::finalizer::finalize_definition;
use super::*;

const NAME: &str = "tabs.example.com";
const TABS: &str = "example.com/v1/tabs";
const FOLDER: &str = "/example.com/tabs/";

fn tab(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

/// Returns a definition that stores `v2`, so that requests for `v1` pass the converting storage.
fn with_two_versions(plural: &str, kind: &str) -> Value {
    let mut definition = definition(plural, kind);
    let mut first = definition["spec"]["versions"][0].take();
    first["storage"] = false.into();
    let second = json!({"name": "v2", "served": true, "storage": true, "schema": first["schema"]});
    definition["spec"]["versions"] = json!([first, second]);
    definition
}

/// Installs a definition and one object.
async fn install(server: &Server) {
    server.create(DEFINITIONS, with_two_versions("tabs", "Tab")).await.expect("valid");
    server.wait_for(NAME, is_established).await;
    server.create(TABS, tab("a")).await.expect("valid");
}

/// Returns a server that serves the definition, and notices no later change of it.
async fn start_lagging_server() -> (Arc<Breakable>, Server) {
    let storage = Breakable::new();
    let server = Server::start(&(storage.clone() as _)).await;
    install(&server).await;
    server.controller.abort();
    (storage, server)
}

/// Starts another server, which completes the deletion and then installs the definition again.
async fn reinstall(storage: &Arc<Breakable>) {
    let other = Server::start(&(storage.clone() as _)).await;
    other.wait_for(NAME, |it| it.is_none()).await;
    install(&other).await;
}

#[tokio::test]
async fn custom_object_is_created_only_under_the_definition_that_admitted_it() {
    let (storage, server) = start_lagging_server().await;
    let path = format!("{DEFINITIONS} {NAME}");
    server.merge(&path, json!({"metadata": {"labels": {"a": "b"}}})).await.expect("labelled");
    server.create(TABS, tab("b")).await.expect("the definition has the same UID");
    let delete = async { drop(server.delete(&path).await.expect("marked")) };
    let late = storage.interrupt(FOLDER, server.create(TABS, tab("c")), delete).await;
    assert_eq!(late.expect_err("the definition is terminating").code, 403);
    reinstall(&storage).await;
    assert_eq!(server.create(TABS, tab("c")).await.expect_err("it has another UID").code, 409);
}

#[tokio::test]
async fn late_cleanup_leaves_the_objects_of_a_reinstalled_definition() {
    let (storage, server) = start_lagging_server().await;
    let marked = server.delete(&format!("{DEFINITIONS} {NAME}")).await.expect("marked");
    let uid = object::text(&marked, "uid").to_owned();
    let cleanup = finalize_definition(Arc::clone(&server.registry), NAME.to_owned(), uid);
    storage.interrupt(FOLDER, cleanup, reinstall(&storage)).await;
    server.get(&format!("{TABS} a")).await.expect("the new object stays");
}

#[tokio::test(start_paused = true)]
async fn server_that_does_not_serve_a_definition_yet_does_not_finalize_it() {
    let (storage, server) = start_lagging_server().await;
    let marked = server.delete(&format!("{DEFINITIONS} {NAME}")).await.expect("marked");
    let starting = Registry::new(KINDS, storage, RegistryOptions::default()).expect("a registry");
    let cleanup = finalize_definition(starting, NAME.into(), object::text(&marked, "uid").into());
    tokio::time::timeout(TIMEOUT, cleanup).await.expect_err("an object remains");
}

#[tokio::test]
async fn cleanup_leaves_built_in_objects_under_the_same_keys() {
    let (_storage, server) = start_with_default_namespace().await;
    install(&server).await;
    let name = "customresourcedefinitions.apiextensions.k8s.io";
    let mut overlapping =
        with_two_versions("customresourcedefinitions", "CustomResourceDefinition");
    let approval = json!({"api-approved.kubernetes.io": "unapproved"});
    overlapping["metadata"] = json!({"name": name, "annotations": approval});
    overlapping["spec"]["group"] = "apiextensions.k8s.io".into();
    overlapping["spec"]["scope"] = "Cluster".into();
    server.create(DEFINITIONS, overlapping).await.expect("valid");
    server.wait_for(name, is_established).await;
    server.delete(&format!("{DEFINITIONS} {name}")).await.expect("marked");
    server.wait_for(name, |it| it.is_none()).await;
    let other = server.get(&format!("{DEFINITIONS} {NAME}")).await.expect("it is untouched");
    assert!(!object::is_deleting(&other));
}

#[tokio::test(start_paused = true)]
async fn cleanup_ends_without_a_retry_if_another_server_has_finished_it() {
    let (storage, server) = start_lagging_server().await;
    let marked = server.delete(&format!("{DEFINITIONS} {NAME}")).await.expect("marked");
    let uid = object::text(&marked, "uid");
    let cleanup = || finalize_definition(Arc::clone(&server.registry), NAME.into(), uid.into());
    let mut finished = None;
    let other = async {
        cleanup().await;
        finished = Some(tokio::time::Instant::now());
    };
    storage.interrupt("/apiextensions.k8s.io/", cleanup(), other).await;
    assert_eq!(finished, Some(tokio::time::Instant::now()));
}

const NAMESPACE: &str = "/v1/namespaces default";

/// Returns a server with one object whose namespace is terminating, and whose definition has no
/// served version. The server's catalogue lags, so a test can still reach the object.
async fn start_with_unserved_object() -> (Arc<Breakable>, Server) {
    let (storage, server) = start_lagging_server().await;
    server.create("/v1/namespaces", tab("default")).await.expect("created");
    let mut unserved = with_two_versions("tabs", "Tab");
    for index in 0..2 {
        unserved["spec"]["versions"][index]["served"] = false.into();
    }
    server.merge(&format!("{DEFINITIONS} {NAME}"), unserved).await.expect("valid");
    server.delete(NAMESPACE).await.expect("marked");
    (storage, server)
}

async fn finalize_namespace(server: &Server, dry_run: bool) -> Result<(), Status> {
    let mut value = server.get(NAMESPACE).await?;
    value["spec"] = json!({});
    let target = server.target(&format!("{NAMESPACE} finalize"));
    let input = Input { value, ..Input::default() };
    let options = UpdateOptions { dry_run, ..UpdateOptions::default() };
    server.registry.update(&system_context(), &target, input, &options).await.map(drop)
}

#[tokio::test]
async fn unserved_objects_are_deleted_before_their_namespace() {
    let (storage, lagging) = start_with_unserved_object().await;
    let held = json!({"metadata": {"name": "held", "finalizers": ["example.com/hold"]}});
    lagging.create(TABS, held).await.expect("no admission plugin rejects it");
    let foreign = format!("{FOLDER}default2/a");
    storage.create(&foreign, "{}".into(), None).await.expect("written");
    let server = Server::start(&(storage.clone() as _)).await;
    finalize_namespace(&server, true).await.expect("a dry run");
    lagging.get(&format!("{TABS} a")).await.expect("a dry run deletes nothing");

    let rejection = finalize_namespace(&server, false).await.expect_err("an object remains");
    assert!(rejection.code == 403 && rejection.message.contains(NAME), "{rejection:?}");
    assert_eq!(lagging.get(&format!("{TABS} a")).await.expect_err("deleted").code, 404);
    let release = json!({"metadata": {"finalizers": null}});
    lagging.merge(&format!("{TABS} held"), release).await.expect("released");
    finalize_namespace(&server, false).await.expect("nothing remains");
    assert_eq!(server.get(NAMESPACE).await.expect_err("removed").code, 404);
    assert!(storage.get(&foreign).await.expect("read").stored.is_some());
}

#[tokio::test]
async fn late_finalization_leaves_the_unserved_objects_of_a_new_namespace() {
    let (storage, server) = start_with_unserved_object().await;
    let recreate = async {
        finalize_namespace(&server, false).await.expect("finalized");
        server.create("/v1/namespaces", tab("default")).await.expect("created");
        server.create(TABS, tab("a")).await.expect("created");
    };
    let late = storage.interrupt(FOLDER, finalize_namespace(&server, false), recreate).await;
    late.expect_err("the namespace has another UID");
    server.get(&format!("{TABS} a")).await.expect("the new object stays");
}

#[tokio::test(start_paused = true)]
async fn finalization_from_a_stale_cache_deletes_no_unserved_object() {
    let (storage, server) = start_with_unserved_object().await;
    let mut value = server.get(NAMESPACE).await.expect("it is terminating");
    value["spec"] = json!({});
    let listed = server.registry.list_values(("", "v1", "namespaces"), Default::default()).await;
    listed.expect("the cache is current");
    storage.hold(true);
    finalize_namespace(&server, false).await.expect("finalized");
    server.create("/v1/namespaces", tab("default")).await.expect("created");
    server.create(TABS, tab("a")).await.expect("created");
    let target = server.target(&format!("{NAMESPACE} finalize"));
    let input = Input { value, ..Input::default() };
    let late = server.registry.update(&system_context(), &target, input, &Default::default()).await;
    assert_eq!(late.map(drop).expect_err("the namespace has another UID").code, 409);
    server.get(&format!("{TABS} a")).await.expect("the new object stays");
}
