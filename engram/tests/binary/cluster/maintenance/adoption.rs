//! Tests `init --adopt` on the objects and keys that release 0.2.0 wrote.

use std::fs;
use std::path::Path;

use super::*;

const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");
const SETTINGS: &str = include_str!("../../../../../build/package/etc/control-plane.env");

/// Lays the released data out below `root` as the package does, and starts the store and the API
/// server on it.
async fn start_packaged(root: &Path, port: u16) -> (Server, tokio::process::Child) {
    let (data, etc) = (root.join("var/lib/engram"), root.join("etc/engram"));
    [&data, &etc].into_iter().try_for_each(fs::create_dir_all).expect("created");
    let archive = format!("{RELEASED}/0.2.0/dev.tgz");
    let mut tar = command(Path::new("tar"), &["-xzf", &archive, "--strip-components=1"]);
    assert!(tar.current_dir(&data).status().await.expect("it runs").success());
    let store_dir = data.join("control-plane-store");
    fs::rename(data.join("n1"), &store_dir).expect("moved");
    let keys = fs::read_to_string(format!("{RELEASED}/encryption.yaml")).expect("read");
    fs::write(etc.join("keys"), keys.replace("}]}}]", "}]}}, {identity: {}}]")).expect("written");
    let flags = format!(
        "--bind-address 127.0.0.1 --secure-port={port} --service-node-port-range=20000-32767 \
         --encryption-provider-config=etc/engram/keys"
    );
    let settings = SETTINGS.replace("APISERVER_FLAGS=", &format!("APISERVER_FLAGS=\"{flags}\""));
    fs::write(etc.join("control-plane.env"), settings.replace("10.244.", "10.200."))
        .expect("written");

    let store = start_member(&store_dir, free_ports(), "").await;
    let line = format!(
        "apiserver --etcd-servers=http://127.0.0.1:{} --cert-dir=var/lib/engram/kubernetes \
         --service-cluster-ip-range=10.96.0.0/16 --generate-front-proxy-certs {flags}",
        store.port
    );
    let mut apiserver = command(engram(), &line.split_whitespace().collect::<Vec<_>>());
    (
        store,
        apiserver.current_dir(root).stderr(std::process::Stdio::null()).spawn().expect("it starts"),
    )
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn an_adopted_control_plane_keeps_objects_keys_and_flags_and_grows_to_three_servers() {
    let mut first = TestServer::new("s1");
    let (root, port) = (first.home.path().to_owned(), first.port);
    let (mut store, mut apiserver) = start_packaged(&root, port).await;
    let kubeconfig = root.join("var/lib/engram/kubernetes/admin.kubeconfig");
    wait_until("the kubeconfig", async || kubeconfig.exists()).await;
    let kubectl = Kubectl::new(&kubeconfig);
    wait_until("the API server", async || kubectl.run("get --raw /readyz").await.0 == 0).await;
    kubectl.ok("-n shop create secret generic sealed --from-literal=a=1").await;
    kubectl.ok("-n shop create configmap sealed --from-literal=a=2").await;
    let token = kubectl.ok("-n shop create token robot").await;
    let list = "-n shop get secret/password secret/sealed cm/sealed kite/one deploy/web svc/web \
                -o jsonpath={..uid}{..data}{..clusterIP}";
    let objects = kubectl.ok(list).await;

    let init = format!("init --name=s1 --client-port={} --peer-port={}", port + 1, port + 2);
    let adopt = format!("{init} --adopt=. --yes");
    first
        .fails(&format!("init {} --data-dir=var/lib/engram/cluster", first.flags()), "add --adopt")
        .await;
    first.fails(&adopt, "stop it first").await;
    apiserver.kill().await.expect("killed");
    store.kill().await;
    first.fails(&format!("{adopt} --pod-range=10.1.0.0/16"), "--pod-range is 10.200.0.0/16").await;
    assert!(!first.folder().exists());

    first.start(&adopt).await;
    first.kill().await;
    first.start(&init).await;
    assert_eq!(kubectl.ok(list).await, objects);
    let account = kubectl.as_user(port, "account", &format!("{{token: {}}}", token.trim()));
    assert!(account.ok("auth whoami").await.contains("shop:robot"));
    kubectl.ok("create service nodeport low --tcp=80 --node-port=20001").await;
    let is_encrypted =
        async || get(&first, "/registry/secrets/shop/password").await.starts_with("k8s:enc:");
    wait_until("the encryption of the Secret", is_encrypted).await;

    let (join, mut others) = (first.invite().await, ["s2", "s3"].map(TestServer::new));
    for server in &mut others {
        server.spawn(&format!("{join} {}", server.flags()));
    }
    wait_for_status(&first, 0, 3).await;
    assert_eq!(kubectl.ok(&format!("--server={} {list}", others[1].url())).await, objects);

    let way_back = root.join("var/lib/engram/control-plane-store");
    let store = start_member(&way_back, store.port, "").await;
    assert!(store.get("/registry/configmaps/shop/sealed").await.is_some());
    assert_eq!(store.get("/registry/services/specs/default/low").await, None);
}
