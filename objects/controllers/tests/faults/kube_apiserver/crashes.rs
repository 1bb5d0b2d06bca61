//! Tests controllers that crash and restart with no state other than the API objects.

use controller_runtime::objects::pods::is_active;
use engram_controllers::{Options, run};
use kube::Client;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use super::world::{World, image, serving};

/// Controllers on their own runtime, so that a test can stop them abruptly at any point.
struct ControllerProcess(Runtime);

impl ControllerProcess {
    fn start(client: &Client) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        runtime.spawn(run(client.clone(), Options::default(), CancellationToken::new()));
        Self(runtime)
    }

    fn crash(self) {
        self.0.shutdown_background();
    }
}

/// Crashes the controllers repeatedly during rollouts, and checks the replica bounds. No other
/// controllers may run at the same time.
pub(crate) async fn crashes_in_a_rollout_double_and_lose_nothing(
    world: World,
    // Creates new connections for each restart of the controllers.
    connect: impl Fn() -> Client,
) {
    let mut process = ControllerProcess::start(&connect());
    let limits = json!({"maxSurge": 2, "maxUnavailable": 1});
    world.deploy(5, json!({"type": "RollingUpdate", "rollingUpdate": limits})).await;
    world.rolled_out().await;
    let watch = world.watch_pods(|pods| {
        let (serving, active) = (serving(pods), pods.iter().filter(|p| is_active(p)).count());
        (serving < 4 || active > 7).then(|| format!("{serving} serve of {active}"))
    });
    for version in 2..6 {
        let new = format!("demo:{version}");
        world.set_image(&new).await;
        world
            .until("a pod of the new version", || async {
                world.list().await.iter().any(|pod| image(pod) == new)
            })
            .await;
        process.crash();
        process = ControllerProcess::start(&connect());
    }
    world.rolled_out().await;
    watch.assert_no_violations().await;
    let pods = world.active_pods().await;
    assert_eq!(pods.len(), 5);
    assert!(pods.iter().all(|pod| image(pod) == "demo:5"));
    process.crash();
}
