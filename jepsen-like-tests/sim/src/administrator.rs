//! A simulated administrator who enables and disables authentication, and an unauthenticated client
//! (the stranger) that keeps writing.
//!
//! Every other client has a user name, which matters only while authentication is enabled. Names
//! are trusted as if they came from certificates, because password salts do not depend on the seed.
//! While authentication is enabled, the stranger must not be able to write; the observers check
//! this as entries are applied.
//!
//! Must not know: which faults are active.

use std::future::Future;
use std::sync::Arc;

use anyhow::Context as _;
use bytes::Bytes;
use proto::authpb::permission::Type;
use proto::authpb::{Permission, UserAddOptions};
use proto::etcdserverpb as pb;
use services::etcdserverpb::auth_client::AuthClient;
use tonic::{Response, Status};

use crate::clock;
use crate::cluster::{ROOT, SimCluster, WORKER};
use crate::features::Feature;
use crate::operator_client::{OperatorClient, OperatorTask, Pause, RETRY_INTERVAL};
use crate::plan::SimPlan;
use crate::prohibitions::STRANGERS_KEY;
use crate::requests;
use crate::schedule::SimService;

/// Creates the clients' users, if the run has authentication. Under faults, these many steps would
/// take most of the run.
pub(crate) async fn create_users(cluster: &Arc<SimCluster>) {
    if cluster.world.has(Feature::Users) {
        let creations = [ROOT, WORKER, requests::LIMITED].map(|name| async move {
            OperatorClient::new(cluster, name).make_user(name).await;
        });
        futures::future::join_all(creations).await;
    }
}

/// Starts the administrator and the unauthenticated client, if the plan includes authentication.
pub(crate) fn start(cluster: &Arc<SimCluster>, plan: &SimPlan) -> OperatorTask<Administrator> {
    let source = cluster.source.as_ref().filter(|it| it.changes_users);
    let source = source.filter(|_| cluster.world.dice("side of the administrator").chance(500));
    let cluster = Arc::clone(source.map_or(cluster, |it| &it.cluster));
    OperatorTask::start(plan.between_switches_ms.map(|between_ms| {
        move |pause: Pause| {
            let stranger = OperatorClient::new(&cluster, "stranger");
            tokio::spawn(intrude(stranger, pause.clone()));
            let operator = OperatorClient::new(&cluster, "administrator");
            Administrator { operator, may_enable_late: false }.work(pause, between_ms)
        }
    }))
}

/// Stops the administrator and disables authentication. Requires a healed cluster.
pub(crate) async fn finish(cluster: &Arc<SimCluster>, work: OperatorTask<Administrator>) {
    let Some(mut administrator) = work.join().await else { return };
    administrator.switch_off().await;
    if administrator.operator.cluster.world.is_source {
        let operator = OperatorClient::new(cluster, "administrator");
        Administrator { operator, may_enable_late: true }.switch_off().await;
    }
}

/// A simulated administrator who repeatedly enables and disables authentication.
pub(crate) struct Administrator {
    operator: OperatorClient,
    /// Whether a request to enable authentication has failed, and may still take effect.
    may_enable_late: bool,
}

impl Administrator {
    async fn work(mut self, pause: Pause, (low, high): (u64, u64)) -> Self {
        while !pause.is_on() {
            self.switch_on().await;
            self.intrude_at_once();
            clock::pass(self.operator.dice.millis(500, 9_000)).await;
            self.switch_off().await;
            clock::pass(self.operator.dice.millis(low, high)).await;
        }
        self
    }

    /// Sends requests of strangers while some members have not applied the latest change yet.
    fn intrude_at_once(&mut self) {
        for number in 0..4 {
            let name = format!("stranger {}", self.operator.dice.seed());
            let mut stranger = OperatorClient::new(&self.operator.cluster, &name);
            tokio::spawn(async move {
                match number % 2 {
                    0 => stranger.read_as_stranger().await,
                    _ => stranger.write_as_stranger().await,
                }
            });
        }
    }

    async fn switch_on(&mut self) {
        let response = self.operator.call("switch authentication on", |process| {
            let (mut client, reader) = (process.auth(), process.reader().clone());
            async move {
                let before = reader.auth_revision();
                let response = client.auth_enable(pb::AuthEnableRequest {}).await?;
                // A late request to disable authentication raises the revision.
                Ok(response.map(|_| reader.auth_enabled() || reader.auth_revision() > before))
            }
        });
        match response.await {
            Some(Ok(has_effect)) => self.check_effect("Auth/AuthEnable", has_effect),
            _ => self.may_enable_late = true,
        }
    }

    async fn switch_off(&mut self) {
        loop {
            let response = self.operator.call("switch authentication off", |process| {
                let (mut client, reader) = (process.auth(), process.reader().clone());
                async move {
                    let response = client.auth_disable(pb::AuthDisableRequest {}).await?;
                    Ok(response.map(|_| !reader.auth_enabled()))
                }
            });
            match response.await {
                Some(Ok(is_off)) if is_off || !self.may_enable_late => {
                    return self.check_effect("Auth/AuthDisable", is_off);
                }
                _ => clock::pass(RETRY_INTERVAL).await,
            }
        }
    }

    fn check_effect(&self, rpc: &'static str, has_effect: bool) {
        let outcome = has_effect.then_some(()).context("it had no effect on its member");
        self.operator.cluster.world.check_response(rpc, outcome);
    }
}

/// Reads and writes as an unauthenticated client. The observers check its writes, and its reads
/// must be rejected while authentication is definitely enabled.
async fn intrude(mut stranger: OperatorClient, pause: Pause) {
    while !pause.is_on() {
        clock::pass(stranger.dice.millis(20, 600)).await;
        match stranger.dice.chance(500) {
            true => stranger.read_as_stranger().await,
            false => stranger.write_as_stranger().await,
        }
    }
}

impl OperatorClient {
    async fn read_as_stranger(&mut self) {
        let sent_at = self.cluster.world.ledger.lock().newest_index();
        let response = self.call("read of a stranger", |process| {
            let mut client = process.kv_of_stranger();
            async move { client.range(requests::range(STRANGERS_KEY)).await }
        });
        let succeeded = matches!(response.await, Some(Ok(_)));
        if succeeded && self.cluster.world.ledger.lock().has_auth_since(sent_at) {
            self.cluster.world.report(format_args!("a stranger read while authentication was on"));
        }
    }

    async fn write_as_stranger(&mut self) {
        let value = format!("stranger-{}", self.cluster.world.moment());
        let put = requests::put(STRANGERS_KEY, &value, 0);
        let sent_at = self.cluster.world.ledger.lock().newest_index();
        let response = self.call("put of a stranger", |process| {
            let mut client = process.kv_of_stranger();
            async move { client.put(put).await }
        });
        let succeeded = matches!(response.await, Some(Ok(_)));
        if succeeded && self.cluster.world.ledger.lock().has_auth_since(sent_at) {
            self.cluster.world.report(format_args!("a stranger wrote while authentication was on"));
        }
    }

    /// Creates a user without a password, with a role of the same name that may access every key.
    async fn make_user(&mut self, name: &str) {
        let role = pb::AuthRoleAddRequest { name: name.to_owned() };
        self.until_done("add a role", |mut client| {
            let role = role.clone();
            async move { client.role_add(role).await }
        })
        .await;
        let everything = Bytes::from_static(&[0]);
        let permission = Permission {
            perm_type: Type::Readwrite.into(),
            key: everything.clone(),
            range_end: everything,
        };
        let permission =
            pb::AuthRoleGrantPermissionRequest { name: name.to_owned(), perm: Some(permission) };
        self.until_done("grant a permission", |mut client| {
            let permission = permission.clone();
            async move { client.role_grant_permission(permission).await }
        })
        .await;
        let options = Some(UserAddOptions { no_password: true });
        let user = pb::AuthUserAddRequest { name: name.to_owned(), options, ..Default::default() };
        self.until_done("add a user", |mut client| {
            let user = user.clone();
            async move { client.user_add(user).await }
        })
        .await;
        let role = pb::AuthUserGrantRoleRequest { user: name.to_owned(), role: name.to_owned() };
        self.until_done("grant a role", |mut client| {
            let role = role.clone();
            async move { client.user_grant_role(role).await }
        })
        .await;
    }

    /// Retries until a member confirms the change, even if an earlier request already made it.
    async fn until_done<T, F>(&mut self, what: &str, call: impl Fn(AuthClient<SimService>) -> F)
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        loop {
            match self.call(what, |process| call(process.auth())).await {
                Some(Ok(_)) => return,
                Some(Err(status)) if status.message().ends_with("already exists") => return,
                _ => clock::pass(RETRY_INTERVAL).await,
            }
        }
    }
}
