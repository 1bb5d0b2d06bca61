//! Tests of how pods get their priority from PriorityClasses.

use super::*;

fn class(name: &str, value: i64, is_default: bool) -> Value {
    json!({"metadata": {"name": name}, "value": value, "globalDefault": is_default})
}

fn classed(name: &str, class: &str) -> Value {
    let mut pod = pod(name);
    pod["spec"]["priorityClassName"] = json!(class);
    pod
}

#[tokio::test]
async fn a_pod_has_the_priority_of_its_class_and_an_unknown_class_is_refused() {
    let api = Api::new().await;
    let mut high = class("high", 1000, false);
    high["preemptionPolicy"] = json!("Never");
    api.create("scheduling.k8s.io/priorityclasses", high).await.expect("it is created");
    let made = api.create("pods", classed("urgent", "high")).await.expect("it is created");
    let said = (&made["spec"]["priority"], &made["spec"]["preemptionPolicy"]);
    assert_eq!(said, (&json!(1000), &json!("Never")));
    let plain = api.create("pods", pod("plain")).await.expect("it is created");
    assert_eq!(plain["spec"]["priority"], 0);
    let refused = api.create("pods", classed("lost", "hihg")).await;
    let words = "pods \"lost\" is forbidden: no PriorityClass with name hihg was found";
    assert_eq!(message(refused), (403, words.to_owned()));
}

#[tokio::test]
async fn a_pod_cannot_choose_its_own_priority() {
    let api = Api::new().await;
    let mut urgent = pod("urgent");
    urgent["spec"]["priority"] = json!(10_000);
    let (code, words) = message(api.create("pods", urgent).await);
    assert_eq!(code, 403);
    assert!(
        words.contains("the integer value of priority (10000) must not be provided"),
        "{words}"
    );
}

#[tokio::test]
async fn one_class_is_that_of_all_pods_that_name_none() {
    let api = Api::new().await;
    let classes = "scheduling.k8s.io/priorityclasses";
    api.create(classes, class("usual", 7, true)).await.expect("it is created");
    // A consistent list waits until the cache contains the PriorityClass.
    api.names(classes, ListOptions::default()).await.expect("a list");
    let made = api.create("pods", pod("plain")).await.expect("it is created");
    let said = (&made["spec"]["priority"], &made["spec"]["priorityClassName"]);
    assert_eq!(said, (&json!(7), &json!("usual")));
    let (code, words) = message(api.create(classes, class("other", 8, true)).await);
    assert_eq!(code, 403);
    assert!(words.contains("PriorityClass usual is already marked as default"), "{words}");
    api.create(classes, class("other", 8, false)).await.expect("it is created");
}
