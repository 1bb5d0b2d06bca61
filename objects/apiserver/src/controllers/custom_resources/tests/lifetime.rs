//! Tests that custom objects live neither longer nor shorter than their own definition.

use api_storage::storage::testing::Breakable;

use super::*;

const NAME: &str = "tabs.example.com";
const TABS: &str = "example.com/v1/tabs";
const FOLDER: &str = "/example.com/tabs/";

fn tab(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

/// Installs a definition and one object. With two versions, writes pass the converting storage.
async fn install(server: &Server) {
    let mut tabs = definition("tabs", "Tab");
    let first = tabs["spec"]["versions"][0].take();
    let second = json!({"name": "v2", "served": true, "storage": false, "schema": first["schema"]});
    tabs["spec"]["versions"] = json!([first, second]);
    server.create(DEFINITIONS, tabs).await.expect("valid");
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
