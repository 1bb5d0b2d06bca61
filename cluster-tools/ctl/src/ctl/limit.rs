//! `limit`: sets rate limits and blocks for clients, and quotas for prefixes.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use proto::admin::limit_change_request::Change;
use proto::admin::{
    Client, ClientLimit, LimitChangeRequest, LimitListRequest, LimitListResponse, LimitStatus,
    PrefixQuota,
};
use proto::etcdserverpb::AuthUserListRequest;
use services::etcdserverpb::auth_client::AuthClient;
use tokio::time::timeout;

use super::admin::{connect, unpack};
use super::global::Global;
use super::show::text::printable;
use super::show::units::{bytes, parse_bytes};
use super::show::{Doc, MapBuilder, Table};
use crate::ToolError;

/// How long the check of a name may delay a limit, which is often set on an overloaded store.
const USER_LIST_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Subcommand)]
pub(crate) enum LimitVerb {
    /// List the limits and quotas, and show how far they are used.
    List,
    /// Set or replace the rates of a client on each member, or the quota of a prefix.
    #[command(
        after_help = "Examples:\n  engram ctl limit set user app --calls 100 --bytes 10MB\n  engram ctl limit set address 192.0.2.0/24 --calls 50 --report-only\n  engram ctl limit set prefix /app/ --bytes 1GiB"
    )]
    Set(LimitSettings),
    /// Reject the calls of a client and close its streams, until `limit remove`.
    Block(LimitTarget),
    /// Remove a limit, a block or a quota.
    Remove(LimitTarget),
}

#[derive(Debug, Args)]
pub(crate) struct LimitTarget {
    /// The kind of the name: user, address or prefix.
    #[arg(ignore_case = true)]
    kind: LimitKind,
    /// A user or the common name of a certificate; an IP address or a range; or a key prefix.
    name: OsString,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LimitKind {
    #[value(alias = "certificate")]
    User,
    Address,
    Prefix,
}

#[derive(Debug, Args)]
pub(crate) struct LimitSettings {
    #[command(flatten)]
    target: LimitTarget,
    /// The calls per second of a client.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    calls: Option<u64>,
    /// The bytes per second of a client, or the total size of a prefix, such as 500kB or 1GiB.
    #[arg(long, value_parser = parse_bytes, required_unless_present = "calls")]
    bytes: Option<u64>,
    /// Only count the excess, without delaying or rejecting anything.
    #[arg(long)]
    report_only: bool,
}

pub(crate) async fn run(global: &Global, verb: LimitVerb) -> Result<(), ToolError> {
    let (mut change, done) = match verb {
        LimitVerb::List => return list(global).await,
        LimitVerb::Set(settings) => (settings.into_change()?, "limit set"),
        LimitVerb::Block(target) => {
            let limit = ClientLimit {
                client: Some(target.into_client()?),
                blocked: true,
                ..Default::default()
            };
            (Change::SetLimit(limit), "client blocked")
        }
        LimitVerb::Remove(LimitTarget { kind: LimitKind::Prefix, name }) => {
            (Change::RemoveQuota(name.into_vec().into()), "limit removed")
        }
        LimitVerb::Remove(target) => (Change::RemoveLimit(target.into_client()?), "limit removed"),
    };
    resolve_user(global, &mut change).await?;
    unpack(connect(global).await?.limit_change(LimitChangeRequest { change: Some(change) }).await)?;
    global.output.show_line(|| MapBuilder::new().into(), || done.to_owned())
}

/// Replaces the name of an application of `engram cluster` by its user, which is `NAME@SUFFIX`.
/// Any other name is kept, because it may be that of a certificate or of a future user.
async fn resolve_user(global: &Global, change: &mut Change) -> Result<(), ToolError> {
    let (name, known, is_new) = match change {
        Change::SetLimit(ClientLimit { client: Some(client), .. }) if !client.user.is_empty() => {
            let mut auth = AuthClient::new(global.channel().await?);
            let listing = timeout(USER_LIST_TIMEOUT, auth.user_list(AuthUserListRequest {}));
            let Ok(Ok(list)) = listing.await else {
                eprintln!("warning: cannot check that a user is named {:?}", client.user);
                return Ok(());
            };
            (&mut client.user, list.into_inner().users, true)
        }
        Change::RemoveLimit(client) if !client.user.is_empty() => {
            let list = unpack(connect(global).await?.limit_list(LimitListRequest {}).await)?;
            let users = list.limits.into_iter().filter_map(|it| Some(it.limit?.client?.user));
            (&mut client.user, users.collect(), false)
        }
        _ => return Ok(()),
    };
    if known.is_empty() || known.contains(name) {
        return Ok(());
    }
    let is_suffix = |text: &str| text.len() == 16 && text.bytes().all(|it| it.is_ascii_hexdigit());
    let prefix = format!("{name}@");
    let users = known.iter().filter(|user| user.strip_prefix(&prefix).is_some_and(is_suffix));
    match users.collect::<Vec<_>>().as_slice() {
        [] if is_new => eprintln!(
            "warning: no user is named {name:?}, so this applies only to a certificate with \
             exactly that common name; for an application of `engram cluster`, use the full name \
             (NAME@SUFFIX) that `engram cluster access` shows"
        ),
        [] => {}
        [user] => {
            eprintln!("{name:?} is the user {user:?}");
            name.clone_from(user);
        }
        all => return Err(ToolError::Usage(format!("{name:?} is ambiguous: use one of {all:?}"))),
    }
    Ok(())
}

impl LimitTarget {
    fn into_client(self) -> Result<Client, ToolError> {
        match (self.kind, self.name.into_string()) {
            (LimitKind::User, Ok(user)) => Ok(Client { user, ..Client::default() }),
            (LimitKind::Address, Ok(address)) => Ok(Client { address, ..Client::default() }),
            (LimitKind::Prefix, _) => {
                Err(ToolError::Usage("a prefix can be limited only with `set --bytes`".to_owned()))
            }
            (_, Err(name)) => Err(ToolError::Usage(format!("{name:?} is not UTF-8"))),
        }
    }
}

impl LimitSettings {
    fn into_change(self) -> Result<Change, ToolError> {
        let Self { target, calls, bytes, report_only } = self;
        if let (LimitKind::Prefix, None, Some(max_bytes)) = (target.kind, calls, bytes) {
            let prefix = target.name.into_vec().into();
            return Ok(Change::SetQuota(PrefixQuota {
                prefix,
                max_bytes,
                report_only,
                used_bytes: 0,
            }));
        }
        Ok(Change::SetLimit(ClientLimit {
            client: Some(target.into_client()?),
            calls_per_second: calls.unwrap_or(0),
            bytes_per_second: bytes.unwrap_or(0),
            blocked: false,
            report_only,
        }))
    }
}

async fn list(global: &Global) -> Result<(), ToolError> {
    let LimitListResponse { limits, quotas } =
        unpack(connect(global).await?.limit_list(LimitListRequest {}).await)?;
    let mut table = Table::new(&["KIND", "NAME", "LIMIT", "MODE", "USAGE"]);
    limits.iter().map(limit_row).chain(quotas.iter().map(quota_row)).for_each(|row| table.row(row));
    let document = MapBuilder::new()
        .with("limits", Doc::list(&limits, limit_document))
        .with("quotas", Doc::list(&quotas, quota_document));
    global.output.show(|| document.into(), || table.text("").into(), || table.text("no limits"))
}

fn mode(report_only: bool) -> String {
    if report_only { "report only" } else { "enforced" }.to_owned()
}

fn limit_row(status: &LimitStatus) -> Vec<String> {
    let limit = status.limit.clone().unwrap_or_default();
    let Client { user, address } = limit.client.unwrap_or_default();
    let (kind, name) = if user.is_empty() { ("address", address) } else { ("user", user) };
    let parts = [
        limit.blocked.then(|| "blocked".to_owned()),
        (limit.calls_per_second > 0).then(|| format!("{} calls/s", limit.calls_per_second)),
        (limit.bytes_per_second > 0).then(|| format!("{}/s", bytes(limit.bytes_per_second))),
    ];
    let usage = format!("exceeded {} times, {} rejected", status.exceeded, status.rejected);
    let parts = Vec::from_iter(parts.into_iter().flatten()).join(", ");
    vec![kind.to_owned(), printable(name.as_bytes()), parts, mode(limit.report_only), usage]
}

fn quota_row(quota: &PrefixQuota) -> Vec<String> {
    let share = 100.0 * quota.used_bytes as f64 / quota.max_bytes as f64;
    let usage = format!("{} ({share:.0}%)", bytes(quota.used_bytes));
    vec![
        "prefix".to_owned(),
        printable(&quota.prefix),
        bytes(quota.max_bytes),
        mode(quota.report_only),
        usage,
    ]
}

fn limit_document(status: &LimitStatus) -> Doc {
    let limit = status.limit.clone().unwrap_or_default();
    let Client { user, address } = limit.client.unwrap_or_default();
    MapBuilder::new()
        .with_nonempty("user", user)
        .with_nonempty("address", address)
        .with("calls_per_second", limit.calls_per_second)
        .with("bytes_per_second", limit.bytes_per_second)
        .with("blocked", limit.blocked)
        .with("report_only", limit.report_only)
        .with("exceeded", status.exceeded)
        .with("rejected", status.rejected)
        .into()
}

fn quota_document(quota: &PrefixQuota) -> Doc {
    MapBuilder::new()
        .with("prefix", printable(&quota.prefix))
        .with("max_bytes", quota.max_bytes)
        .with("used_bytes", quota.used_bytes)
        .with("report_only", quota.report_only)
        .into()
}
