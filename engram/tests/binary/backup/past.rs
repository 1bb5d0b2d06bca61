//! Tests the history of objects, and the cluster at a past time.

use super::*;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn kubectl_reads_a_past_time_but_cannot_change_it() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    create_widget(&kubectl).await;
    kubectl.ok("create configmap c --from-literal=sky=blue").await;
    let then = now();
    kubectl
        .ok(r#"patch configmap c -p {"data":{"sky":"grey"}} --as=ann --as-group=system:masters"#)
        .await;
    kubectl.ok(r#"patch configmap c -p {"data":{"sky":"red"}}"#).await;
    kubectl.ok("delete crd widgets.example.com").await;
    let history = [
        "created*admin",
        "updated*admin as ann",
        r#"data.sky: "blue" -> "grey""#,
        r#""grey" -> "red""#,
    ];
    assert_lines(&shell.ok("past history CM/c").await, &history);
    assert_lines(
        &shell.ok(&format!("past diff --since={then}")).await,
        &[r#""blue" -> "red""#, "widgets.example.com/w*deleted"],
    );

    std::fs::write(shell.path("then"), shell.ok(&format!("past kubeconfig --at={then}")).await)
        .unwrap();
    let past = Kubectl::new(&shell.path("then"));
    assert_lines(&past.ok("config current-context").await, &[&format!("@{then}")]);
    assert_lines(&shell.ok("past --kubeconfig=then history cm/c").await, &history);
    assert_lines(&shell.ok("past history cm/none").await, &["when the archive begins"]);
    shell.fails("past undelete cm/none", "the archive begins then").await;
    assert_eq!(past.ok("get widget w -o jsonpath={.size}").await, "7");
    assert_lines(&past.ok("get configmaps --chunk-size=1 -o yaml").await, &["sky: blue"]);
    assert_lines(&past.run("get widgets --watch --request-timeout=3s").await.1, &["NAME", "w "]);
    assert_lines(&past.ok("auth can-i list pods").await, &["yes"]);
    assert_lines(&past.run("delete configmap c").await.1, &["read-only"]);
    assert_lines(
        &kubectl.run(&format!("get --raw /past/{then}/api/v1/nodes/node-1/proxy/pods")).await.1,
        &["read-only"],
    );
    assert_lines(
        &kubectl.run("get --raw /past/2001-01-01T00:00:00Z/api/v1/pods").await.1,
        &["before the first point"],
    );
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn the_past_needs_todays_rights_and_a_right_of_its_own() {
    let shell = Shell::new();
    let (dev, kubectl) = shell.dev().await;
    for line in [
        "create serviceaccount ann",
        "create configmap open",
        "create secret generic vault --from-literal=key=old",
        "create rolebinding view --clusterrole=view --serviceaccount=default:ann",
        "create rolebinding edit --clusterrole=edit --serviceaccount=default:ann",
    ] {
        kubectl.ok(line).await;
    }
    let ann = kubectl.as_user(
        dev.port + 300,
        "ann",
        &format!("{{token: {}}}", kubectl.ok("create token ann").await.trim()),
    );
    let (read, past) = (
        format!("get --raw /past/{}/api/v1/namespaces/default", now()),
        "past --kubeconfig=dev/ann",
    );
    kubectl.ok(r#"patch secret vault -p {"stringData":{"key":"new"}}"#).await;
    kubectl.ok("delete rolebinding/edit configmap/open").await;
    assert_lines(
        &shell.ok("past history secret vault").await,
        &[r#"data.key: "(hidden)" -> "(hidden)""#],
    );
    ann.until(&format!("{read}/configmaps"), r#"cannot list resource "history""#).await;
    shell.fails(&format!("{past} history"), "forbidden").await;

    let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: past},
        rules: [{apiGroups: [past.engram.dev], resources: [history, undeletions],
        verbs: [list, create]}]}";
    apply(&kubectl, role).await;
    kubectl.ok("create rolebinding past --role=past --serviceaccount=default:ann").await;
    ann.until(&format!("{read}/configmaps"), r#""name":"open""#).await;
    assert_lines(
        &ann.run(&format!("{read}/secrets")).await.1,
        &[r#"cannot list resource "secrets""#],
    );
    let history = shell.ok(&format!("{past} history -o json")).await;
    assert!(history.contains("open") && !history.contains("vault"), "{history}");
    for line in [
        "history -A",
        "history node/node-1",
        "history secret/vault",
        "undelete rolebinding/edit --yes",
    ] {
        shell.fails(&format!("{past} {line}"), "forbidden").await;
    }
    shell.fails(&format!("{past} undelete configmap/open --yes"), "cannot create").await;

    kubectl.ok("create role get --verb=get --resource=secrets").await;
    kubectl.ok("create rolebinding get --role=get --serviceaccount=default:ann").await;
    ann.until(&format!("{read}/secrets/vault"), r#""kind":"Secret""#).await;
    assert_lines(&shell.ok(&format!("{past} history secret/vault")).await, &["(hidden)"]);
    let history = shell.ok(&format!("{past} history secrets -o json")).await;
    assert!(!history.contains("vault"), "`get` must not grant `list`: {history}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_damaged_definition_does_not_hide_the_other_objects_of_its_time() {
    let shell = Shell::new();
    let (dev, kubectl) = shell.dev().await;
    kubectl.ok("create configmap c").await;
    dev.put("/registry/apiextensions.k8s.io/customresourcedefinitions/bad.example.com", "?").await;
    kubectl.ok(&format!("get --raw /past/{}/api/v1/namespaces/default/configmaps/c", now())).await;
}
