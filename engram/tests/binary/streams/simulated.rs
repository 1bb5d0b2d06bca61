//! `kubectl logs` and `kubectl exec` on simulated nodes.

use crate::support::*;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_simulated_pod_has_a_log_and_runs_simple_commands() {
    let (_folder, _dev, kubectl) = dev_cluster(&["--sim-nodes", "1"]).await;
    kubectl.ok("run web --image=web --env=COLOUR=blue").await;
    kubectl.ok("run lost --image=missing").await;
    kubectl.ok("run again --image=busybox -- echo once more").await;
    let job = "{apiVersion: v1, kind: Pod, metadata: {name: job}, spec: {restartPolicy: Never, \
               containers: [{name: c, image: i, args: [sh, -c, 'hostname; sleep 2; echo done']}]}}";
    assert_eq!(kubectl.apply(job).await.0, 0);
    kubectl.until("logs job", "job\n").await;
    assert_eq!(kubectl.ok("logs job --follow").await, "job\ndone\n");
    kubectl.until("logs again --previous", "once more\n").await;
    kubectl.until("logs lost", "trying and failing to pull image").await;
    kubectl.until("logs web", "this node is simulated").await;
    assert_eq!(kubectl.ok("logs job --tail=1 --limit-bytes=3").await, "don");
    assert_eq!(kubectl.ok("logs job --since-time=2999-01-01T00:00:00Z").await, "");
    for (line, code, wanted) in [
        ("logs job --timestamps", 0, ".000000000Z done\n"),
        ("logs web --previous", 1, "previous terminated container \"web\" in pod \"web\" not"),
        ("exec web -- env", 0, "HOSTNAME=web\nCOLOUR=blue\n"),
        ("exec web -- false", 1, "command terminated with exit code 1"),
        ("exec web -- ls", 127, "this node is simulated"),
        ("exec lost -- true", 1, "container not found"),
        ("port-forward web :80", 1, "portforward needs a real node"),
        ("annotate node node-1 engram.dev/kubelet=stopped", 0, "annotated"),
        ("logs web", 1, "the simulated node \"node-1\" is stopped"),
    ] {
        let output = kubectl.run(line).await;
        assert!(output.0 == code && output.1.contains(wanted), "kubectl {line}: {output:?}");
    }
}
