//! Tests authentication: users and roles, logins, invalidated tokens, and disabling authentication
//! again.
//!
//! Must not know: users other than its own.

use etcd_client::{Client, ConnectOptions, Error, GetOptions, Permission};

use crate::step_log::{PREFIX, StepLog, StepText, ensure, expect_error, text};

/// Runs the authentication steps.
pub(crate) async fn run(steps: &mut StepLog, client: &Client, endpoint: &str) {
    steps.step("users", users(client.clone())).await;
    steps.step("auth_errors", errors(client.clone())).await;
    steps.step("auth_enable", enable(client.clone())).await;
    steps.step("login", login(endpoint)).await;
    steps.step("login_rejected", login_rejected(client.clone(), endpoint)).await;
    steps.step("permission_denied", denied(endpoint)).await;
    steps.step("token_invalid", invalid(endpoint)).await;
    steps.step("token_renewed", renewed(endpoint)).await;
    steps.step("user_changed", changed(endpoint)).await;
    steps.step("auth_disable", disable(client.clone(), endpoint)).await;
}

fn key() -> String {
    format!("{PREFIX}auth/k")
}

async fn client_of(endpoint: &str, name: &str, password: &str) -> Result<Client, Error> {
    Client::connect([endpoint], Some(ConnectOptions::new().with_user(name, password))).await
}

async fn users(mut client: Client) -> StepText {
    for role in ["root", "some"] {
        client.role_add(role).await?;
    }
    client.user_add("root", "secret", None).await?;
    client.user_grant_role("root", "root").await?;
    client.user_add("anna", "word", None).await?;
    client.user_grant_role("anna", "some").await?;
    let own = Permission::read_write(format!("{PREFIX}auth/")).with_prefix();
    client.role_grant_permission("some", own.clone()).await?;
    let seen = client.role_get("some").await?.permissions();
    Ok(format!(
        "{:?} {:?} {:?} {}",
        client.user_list().await?.users(),
        client.role_list().await?.roles(),
        client.user_get("anna").await?.roles(),
        seen == [own],
    ))
}

async fn errors(mut client: Client) -> StepText {
    Ok([
        expect_error(client.user_add("anna", "word", None).await)?,
        expect_error(client.role_add("some").await)?,
        expect_error(client.user_get("nobody").await)?,
        expect_error(client.role_get("nobody").await)?,
        expect_error(client.user_grant_role("anna", "nobody").await)?,
        expect_error(client.user_revoke_role("anna", "root").await)?,
        expect_error(client.role_revoke_permission("some", "z", None).await)?,
        expect_error(client.auth_client().authenticate("anna".into(), "word".into()).await)?,
    ]
    .join(" | "))
}

async fn enable(mut client: Client) -> StepText {
    client.auth_enable().await?;
    let anonymous = expect_error(client.get(key(), None).await)?;
    Ok(format!("{anonymous} | {}", expect_error(client.auth_enable().await)?))
}

async fn login(endpoint: &str) -> StepText {
    let mut anna = client_of(endpoint, "anna", "word").await?;
    let mut stream = anna.watch(key(), None).await?;
    stream.message().await?;
    anna.put(key(), "1", None).await?;
    let response = stream.message().await?.ok_or("the stream ended")?;
    let kv = response.events().first().and_then(|event| event.kv()).ok_or("no event")?;
    Ok(text(kv.value()))
}

async fn login_rejected(mut client: Client, endpoint: &str) -> StepText {
    Ok([
        expect_error(client_of(endpoint, "anna", "not it").await.map(|_| ()))?,
        expect_error(client_of(endpoint, "nobody", "word").await.map(|_| ()))?,
        expect_error(client.put(key(), "x", None).await)?,
    ]
    .join(" | "))
}

async fn denied(endpoint: &str) -> StepText {
    let mut anna = client_of(endpoint, "anna", "word").await?;
    let mut stream = anna.watch("zzz", None).await?;
    let response = stream.message().await?.ok_or("the stream ended")?;
    ensure(response.created() && response.canceled(), "made and ended at once")?;
    Ok([
        expect_error(anna.put(format!("{PREFIX}other"), "x", None).await)?,
        expect_error(anna.get(PREFIX, Some(GetOptions::new().with_prefix())).await)?,
        expect_error(anna.user_list().await)?,
        response.cancel_reason().to_owned(),
    ]
    .join(" | "))
}

/// Tests that a password change invalidates the user's tokens, so a client without automatic token
/// refresh gets an error.
async fn invalid(endpoint: &str) -> StepText {
    let mut root = client_of(endpoint, "root", "secret").await?;
    let mut anna = client_of(endpoint, "anna", "word").await?;
    anna.put(key(), "before", None).await?;
    root.user_change_password("anna", "word").await?;
    let response = expect_error(anna.put(key(), "rejected", None).await)?;
    anna.refresh_token().await?;
    anna.put(key(), "after", None).await?;
    Ok(format!("{response} | {}", text(anna.get(key(), None).await?.kvs()[0].value())))
}

async fn renewed(endpoint: &str) -> StepText {
    let mut root = client_of(endpoint, "root", "secret").await?;
    let renews = ConnectOptions::new().with_user("anna", "word").with_auto_token_refresh(true);
    let mut anna = Client::connect([endpoint], Some(renews)).await?;
    root.user_change_password("anna", "word").await?;
    anna.put(key(), "renewed", None).await?;
    let seen = text(anna.get(key(), None).await?.kvs()[0].value());
    root.user_change_password("anna", "other word").await?;
    Ok(format!("{seen} | {}", expect_error(anna.put(key(), "rejected", None).await)?))
}

/// Tests that a client can switch to another user's credentials, or to none.
async fn changed(endpoint: &str) -> StepText {
    let mut own = client_of(endpoint, "anna", "other word").await?;
    let before = expect_error(own.user_list().await)?;
    own.update_user(Some(("root".into(), "secret".into()))).await?;
    let count = own.user_list().await?.users().len();
    let wrong = expect_error(own.update_user(Some(("root".into(), "not it".into()))).await)?;
    own.update_user(None).await?;
    Ok(format!("{before} | {count} | {wrong} | {}", expect_error(own.user_list().await)?))
}

async fn disable(mut client: Client, endpoint: &str) -> StepText {
    client_of(endpoint, "root", "secret").await?.auth_disable().await?;
    for user in ["anna", "root"] {
        client.user_delete(user).await?;
    }
    for role in ["some", "root"] {
        client.role_delete(role).await?;
    }
    let left = client.get(key(), None).await?.count();
    Ok(format!("{} {left}", client.user_list().await?.users().len()))
}
