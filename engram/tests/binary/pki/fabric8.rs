//! Java's Kubernetes client fabric8 works with the kubeconfigs that Engram writes.

use tokio::process::Command;

use crate::support::*;

#[tokio::test]
#[ignore = "needs fabric8"]
async fn fabric8_lists_namespaces_with_each_generated_kubeconfig() {
    let home = rig::cache().expect("the cache").join("fabric8");
    let rig = Rig::start().await;
    let _server = rig.apiserver("").await;
    for file in ["pki/admin.kubeconfig", "pki/controllers.kubeconfig"] {
        let mut java = Command::new("java");
        java.args(["-cp", "classes:jars/*", "ListNamespaces"]).current_dir(&home);
        let output = java.env("KUBECONFIG", rig.path(file)).output().await.expect("Java runs");
        let names = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(names.lines().any(|name| name == "default"), "{file}: {errors}");
    }
}
