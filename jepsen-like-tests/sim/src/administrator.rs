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
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use proto::authpb::permission::Type;
use proto::authpb::{Permission, UserAddOptions};
use proto::etcdserverpb as pb;
use server::ClientService;
use services::etcdserverpb::auth_client::AuthClient;
use tonic::{Response, Status};

use crate::clock;
use crate::cluster::{ROOT, SimCluster, WORKER};
use crate::operator_client::{OperatorClient, OperatorTask, Pause, RETRY_INTERVAL};
use crate::plan::SimPlan;
use crate::prohibitions::STRANGERS_KEY;
use crate::requests;

/// The logical time since which authentication has definitely been enabled, or 0 if it may be
/// disabled. The time is set when a member confirms AuthEnable, and cleared before AuthDisable is
/// sent. Clones share the value.
#[derive(Clone, Default)]
struct OnSince(Arc<AtomicU64>);

/// Starts the administrator and the unauthenticated client, if the plan includes authentication.
pub(crate) fn start(cluster: &Arc<SimCluster>, plan: &SimPlan) -> OperatorTask<Administrator> {
    let cluster = Arc::clone(cluster);
    OperatorTask::start(plan.between_switches_ms.map(|between_ms| {
        move |pause: Pause| {
            let on_since = OnSince::default();
            let stranger = OperatorClient::new(&cluster, "stranger");
            tokio::spawn(intrude(stranger, pause.clone(), on_since.clone()));
            let operator = OperatorClient::new(&cluster, "administrator");
            Administrator { operator, on_since }.work(pause, between_ms)
        }
    }))
}

/// Stops the administrator and disables authentication. Requires a healed cluster.
pub(crate) async fn finish(work: OperatorTask<Administrator>) {
    if let Some(mut administrator) = work.join().await {
        administrator.switch_off().await;
    }
}

/// A simulated administrator who repeatedly enables and disables authentication.
pub(crate) struct Administrator {
    operator: OperatorClient,
    on_since: OnSince,
}

impl Administrator {
    async fn work(mut self, pause: Pause, (low, high): (u64, u64)) -> Self {
        for name in [ROOT, WORKER] {
            self.operator.make_user(name).await;
        }
        loop {
            clock::pass(self.operator.dice.millis(low, high)).await;
            if pause.is_on() {
                return self;
            }
            let response = self.operator.call("switch authentication on", |process| {
                let mut client = process.auth();
                async move { client.auth_enable(pb::AuthEnableRequest {}).await }
            });
            if let Some(Ok(_)) = response.await {
                let now = self.operator.cluster.world.moment() + 1;
                self.on_since.0.store(now, Ordering::Relaxed);
            }
            clock::pass(self.operator.dice.millis(500, 6_000)).await;
            self.switch_off().await;
        }
    }

    async fn switch_off(&mut self) {
        self.on_since.0.store(0, Ordering::Relaxed);
        let off = self.operator.until_done("switch authentication off", |mut client| async move {
            client.auth_disable(pb::AuthDisableRequest {}).await
        });
        off.await;
    }
}

/// Reads and writes as an unauthenticated client. The observers check its writes, and its reads
/// must be rejected while authentication is definitely enabled.
async fn intrude(mut operator: OperatorClient, pause: Pause, on_since: OnSince) {
    let mut written = 0;
    while !pause.is_on() {
        clock::pass(operator.dice.millis(20, 600)).await;
        let before = on_since.0.load(Ordering::Relaxed);
        if operator.dice.chance(500) {
            let response = operator.call("read of a stranger", |process| {
                let mut client = process.kv_of_stranger();
                async move { client.range(requests::range(STRANGERS_KEY)).await }
            });
            let succeeded = matches!(response.await, Some(Ok(_)));
            if succeeded && before != 0 && before == on_since.0.load(Ordering::Relaxed) {
                operator
                    .cluster
                    .world
                    .report(format_args!("a stranger read while authentication was on"));
            }
            continue;
        }
        written += 1;
        let put = requests::put(STRANGERS_KEY, &format!("stranger-{written}"), 0);
        let response = operator.call("put of a stranger", |process| {
            let mut client = process.kv_of_stranger();
            async move { client.put(put).await }
        });
        drop(response.await);
    }
}

impl OperatorClient {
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
    async fn until_done<T, F>(&mut self, what: &str, call: impl Fn(AuthClient<ClientService>) -> F)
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
