//! Tests that custom objects live neither longer nor shorter than their own definition.

use api_storage::storage::testing::Breakable;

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
