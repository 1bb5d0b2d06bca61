//! A user's certificate never passes for that of a front proxy.

use rig::x509::{DAY, Issuer, cn, now};

use crate::support::*;

const FLAGS: &str = "--client-ca-file=users.crt --requestheader-client-ca-file=proxies.crt \
                     --requestheader-username-headers=X-User";

/// Returns the user of a request that names bob in its header. The first CA of the chain issues
/// the client's certificate to `name`.
async fn claim_to_be_bob(rig: &Rig, name: &str, chain: &[&Issuer]) -> String {
    let mut pair = chain[0].issue(&[cn(name)]);
    pair.certificate.extend(chain.iter().map(|ca| ca.pair.certificate.as_str()));
    Client::connect(rig.port, None, Some(&pair)).await.whoami(&[("X-User", b"bob")]).await
}

#[tokio::test]
async fn one_ca_for_users_and_proxies_needs_allowed_names() {
    let (rig, ca) = (Rig::start().await, Issuer::new("ca"));
    rig.write("proxies.crt", &ca.pair.certificate);
    let renewed = ca.certify_ca(&ca, now() - DAY..now() + DAY);
    for users in [&ca.intermediate("users").pair.certificate, &renewed, &ca.pair.certificate] {
        rig.write("users.crt", users);
        let (has_succeeded, error) = rig.run(&rig.apiserver_line(FLAGS)).await;
        assert!(!has_succeeded && error.contains("set --requestheader-allowed-names"), "{error}");
    }
    let _server = rig.apiserver(&format!("{FLAGS} --requestheader-allowed-names=proxy")).await;
    assert_eq!(claim_to_be_bob(&rig, "proxy", &[&ca]).await, "bob");
    assert_eq!(claim_to_be_bob(&rig, "ann", &[&ca]).await, "ann");
}

#[tokio::test]
async fn reloaded_ca_files_do_not_turn_users_into_proxies() {
    let rig = Rig::start().await;
    let [users, proxies, new_proxies] = ["a", "b", "c"].map(Issuer::new);
    rig.write("users.crt", &users.pair.certificate);
    rig.write("proxies.crt", &proxies.pair.certificate);
    let _server = rig.apiserver(FLAGS).await;
    let with_users = |ca: &Issuer| users.pair.certificate.clone() + &ca.pair.certificate;
    rig.write("proxies.crt", &with_users(&new_proxies));
    wait_until("the file is reloaded", async || {
        claim_to_be_bob(&rig, "proxy", &[&new_proxies]).await == "bob"
    })
    .await;
    assert_eq!(claim_to_be_bob(&rig, "ann", &[&users]).await, "ann");

    // The former CA of the proxies is already published.
    rig.write("users.crt", &with_users(&proxies));
    let path = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let mut admin = rig.admin().await;
    let published = eventually("the ConfigMap is updated", async || {
        let data = admin.get(path).await.1["data"].take();
        data["client-ca-file"].as_str()?.contains(&proxies.pair.certificate).then_some(data)
    });
    assert_eq!(published.await["requestheader-client-ca-file"], new_proxies.pair.certificate);
}

#[tokio::test]
async fn direct_issuer_decides_if_both_ca_files_trust_a_certificate() {
    let (rig, root) = (Rig::start().await, Issuer::new("root"));
    let middle = root.intermediate("middle");
    let users = middle.intermediate("users");
    let proxies = users.intermediate("proxies");
    rig.write("users.crt", &users.pair.certificate);
    rig.write("proxies.crt", &(root.pair.certificate + &proxies.pair.certificate));
    let _server = rig.apiserver(FLAGS).await;
    assert_eq!(claim_to_be_bob(&rig, "proxy", &[&proxies]).await, "bob");
    assert_eq!(claim_to_be_bob(&rig, "ann", &[&users, &middle]).await, "ann");
}
