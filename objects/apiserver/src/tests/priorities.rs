//! Tests of how pods get their priority from PriorityClasses.

use super::*;

fn class(name: &str, value: i64, is_default: bool) -> Value {
    json!({"metadata": {"name": name}, "value": value, "globalDefault": is_default})
}

fn pod_with_class(name: &str, class: &str) -> Value {
    let mut pod = pod(name);
    pod["spec"]["priorityClassName"] = json!(class);
    pod
}

#[tokio::test]
async fn pod_gets_the_priority_of_its_class_and_an_unknown_class_is_rejected() {
    let api = Api::new().await;
    let mut high = class("high", 1000, false);
    high["preemptionPolicy"] = json!("Never");
    api.create("scheduling.k8s.io/priorityclasses", high).await.expect("it is created");
    let created =
        api.create("pods", pod_with_class("urgent", "high")).await.expect("it is created");
    let actual = (&created["spec"]["priority"], &created["spec"]["preemptionPolicy"]);
    assert_eq!(actual, (&json!(1000), &json!("Never")));
    let plain = api.create("pods", pod("plain")).await.expect("it is created");
    assert_eq!(plain["spec"]["priority"], 0);
    let rejected = api.create("pods", pod_with_class("lost", "hihg")).await;
    let message = "pods \"lost\" is forbidden: no PriorityClass with name hihg was found";
    assert_eq!(code_and_message(rejected), (403, message.to_owned()));
}

#[tokio::test]
async fn a_pod_cannot_choose_its_own_priority() {
    let api = Api::new().await;
    let mut urgent = pod("urgent");
    urgent["spec"]["priority"] = json!(10_000);
    let (code, message) = code_and_message(api.create("pods", urgent).await);
    assert_eq!(code, 403);
    assert!(
        message.contains("the integer value of priority (10000) must not be provided"),
        "{message}"
    );
}

#[tokio::test]
async fn single_global_default_priority_class_applies_to_pods_without_a_class() {
    let api = Api::new().await;
    let classes = "scheduling.k8s.io/priorityclasses";
    api.create(classes, class("usual", 7, true)).await.expect("it is created");
    // A consistent list waits until the cache contains the PriorityClass.
    api.list_names(classes, ListOptions::default()).await.expect("a list");
    let created = api.create("pods", pod("plain")).await.expect("it is created");
    let actual = (&created["spec"]["priority"], &created["spec"]["priorityClassName"]);
    assert_eq!(actual, (&json!(7), &json!("usual")));
    let (code, message) = code_and_message(api.create(classes, class("other", 8, true)).await);
    assert_eq!(code, 403);
    assert!(message.contains("PriorityClass usual is already marked as default"), "{message}");
    api.create(classes, class("other", 8, false)).await.expect("it is created");
}
