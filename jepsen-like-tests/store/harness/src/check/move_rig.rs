//! Three members of Engram that follow three members of etcd, with mutual TLS and users.
//!
//! Proxies carry Engram's peer connections and its connections to etcd.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow};
use proto::admin::follow_request::Action;
use proto::admin::{FollowRequest, FollowResponse};
use proto::etcdserverpb as pb;
use rig::member::{MemberSpec, form_cluster, loopback_url};
use rig::partitions::PeerProxies;
use rig::x509::Pair;
use services::admin::admin_client::AdminClient;
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::kv_client::KvClient;

use super::site::Site;
use super::traffic::write_through_all;
use crate::access::ClientAccess;
use crate::process::{Member, ServerKind, free_ports};
use crate::rounds::requests::KeyCaller;
use crate::trust::Trust;

/// The positions of each cluster's members.
pub(super) const ENGRAM: Range<usize> = 0..3;
pub(super) const ETCD: Range<usize> = 3..6;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) struct MoveRig {
    pub(super) members: Vec<Member>,
    pub(super) sites: Vec<Site>,
    pub(super) proxies: PeerProxies,
}

impl MoveRig {
    /// Starts etcd and fills it, and then starts Engram without waiting for it.
    pub(super) async fn start(engram: &Path, etcd: &Path, folder: &Path) -> Result<Self> {
        let tls = write_credentials(folder)?.client_config()?;
        let (clients, peers, proxied) = (free_ports(6)?, free_ports(6)?, free_ports(6)?);
        let pairs = ENGRAM
            .map(|at| (proxied[at], peers[at]))
            .chain(ETCD.map(|at| (proxied[at], clients[at])));
        let mut rig = Self {
            members: Vec::new(),
            sites: Vec::new(),
            proxies: PeerProxies::open(&Vec::from_iter(pairs)).await?,
        };
        let source =
            Vec::from_iter(ETCD.map(|at| format!("https://127.0.0.1:{}", proxied[at]))).join(",");
        let follow = format!(
            "--follow={source} --forward-writes --follow-cacert=DIR/cert.pem \
             --follow-cert=DIR/cert.pem --follow-key=DIR/key.pem --follow-user=mover \
             --follow-password-file=DIR/password --follow-compare-interval=5s"
        );
        let files = "--cert-file=DIR/cert.pem --key-file=DIR/key.pem --client-cert-auth \
                     --trusted-ca-file=DIR/cert.pem";
        for (group, program, kind, flags, advertised) in [
            (ENGRAM, engram, ServerKind::Engram, &*follow, &proxied),
            (ETCD, etcd, ServerKind::Etcd, "--bcrypt-cost=4", &peers),
        ] {
            let words = flags.split(' ').chain(files.split(' '));
            let more = Vec::from_iter(words.map(|it| it.replace("DIR", &folder.to_string_lossy())));
            let specs = group.map(|at| MemberSpec {
                peer_url: loopback_url(advertised[at]),
                more: more.clone(),
                ..MemberSpec::new(folder, &format!("m{at}"), clients[at], peers[at])
                    .with_scheme("https")
            });
            for spec in form_cluster(specs) {
                rig.members.push(Member::from_spec(program, kind, &spec));
                let access = ClientAccess::with_tls(&spec.client_url, tls.clone());
                rig.sites.push(Site { name: spec.name, access });
            }
        }
        ETCD.into_iter().try_for_each(|at| rig.start_member(at))?;
        rig.fill_source().await?;
        ENGRAM.into_iter().try_for_each(|at| rig.start_member(at))?;
        Ok(rig)
    }

    pub(super) fn start_member(&mut self, at: usize) -> Result<()> {
        self.members[at].start()?;
        self.proxies.set_pid(at, self.members[at].pid());
        Ok(())
    }

    async fn fill_source(&self) -> Result<()> {
        write_through_all(&self.sites[ETCD], "first").await?;
        let channel = self.sites[ETCD.start].access.dial().await?;
        let mut keys = KeyCaller::new(channel.clone());
        let mut kv = KvClient::new(channel.clone());
        let mut auth = AuthClient::new(channel);
        for number in 0..30 {
            keys.write(&format!("old{}", number % 20), "v".repeat(100_000)).await?;
        }
        kv.compact(pb::CompactionRequest { revision: 28, physical: false }).await?;
        auth.role_add(pb::AuthRoleAddRequest { name: "root".into() }).await?;
        for name in ["root", "mover"] {
            auth.user_add(pb::AuthUserAddRequest {
                name: name.into(),
                password: "secret".into(),
                ..Default::default()
            })
            .await?;
            auth.user_grant_role(pb::AuthUserGrantRoleRequest {
                user: name.into(),
                role: "root".into(),
            })
            .await?;
        }
        Ok(auth.auth_enable(pb::AuthEnableRequest {}).await.map(drop)?)
    }
}

/// Writes the follower's password, and one certificate for the servers and for the user root.
fn write_credentials(folder: &Path) -> Result<Trust> {
    let (cert_file, key_file) = (folder.join("cert.pem"), folder.join("key.pem"));
    Pair::self_signed("root").write(&cert_file, &key_file)?;
    std::fs::write(folder.join("password"), "secret\n")?;
    Ok(Trust {
        cacert: Some(cert_file.clone()),
        identity: Some((cert_file, key_file)),
        skip_verify: false,
    })
}

pub(super) async fn command(site: &Site, action: Action, force: bool) -> Result<FollowResponse> {
    let mut admin = AdminClient::new(site.access.dial().await?);
    let call = admin.follow(FollowRequest { action: action.into(), force, ..Default::default() });
    let response = tokio::time::timeout(COMMAND_TIMEOUT, call).await?;
    Ok(response.map_err(|status| anyhow!("{action:?}: {}", status.message()))?.into_inner())
}
