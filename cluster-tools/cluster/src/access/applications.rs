//! `engram cluster credentials` and `engram cluster env`: access to the store for an application,
//! and for the administrator.
//!
//! Invariant: an application's user and role in the store have a random suffix. They are therefore
//! never `root` or an existing user, and a revoked certificate stays revoked if its name is reused.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{ArgGroup, Args};
use credentials::CertificateRequest;
use system::help;

use super::revoke;
use super::store_clients::{CredentialsRecord, IssuedCertificate, RECORDS, grant, parse_name};
use crate::clock::format_time;
use crate::deny_list;
use crate::flags::parse_lifetime;
use crate::folder::LocalServer;
use crate::keys::{CLIENT_AUTH, CaName, Keyring, write_if_changed};
use crate::records::PREFIX;
use crate::revocation::HolderKind;
use crate::settings::ServerRecord;

/// The prefixes of the keys that API servers use.
const KUBERNETES_PREFIXES: [&str; 2] = ["/registry/", "compact_rev_key"];

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("access").required(true))]
pub(crate) struct CredentialsCommand {
    /// The name of the application; repeat the command to renew its certificate
    #[arg(value_parser = parse_name)]
    name: String,
    /// Allow access to the keys that start with this text, such as /shop/
    #[arg(long, group = "access", value_parser = super::parse_plain_text)]
    prefix: Option<String>,
    /// Allow reading and watching those keys, but not changing them
    #[arg(long, conflicts_with = "metrics_only")]
    read_only: bool,
    /// Allow access to no key, for a monitor that reads /metrics
    #[arg(long, group = "access")]
    metrics_only: bool,
    /// The earlier spelling of `engram cluster revoke application NAME`
    #[arg(long, hide = true, group = "access", conflicts_with_all = ["read_only", "ttl", "out"])]
    revoke: bool,
    /// How long the certificate is valid
    #[arg(long, default_value = "8760h")]
    #[arg(value_parser = |text: &str| parse_lifetime(text, Duration::from_secs(1)))]
    ttl: Duration,
    /// The folder for the files [default: ./NAME]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

impl CredentialsCommand {
    pub(crate) async fn run(self, local: &LocalServer) -> Result<()> {
        let Self { name, prefix, read_only, .. } = &self;
        prefix
            .iter()
            .try_for_each(|prefix| check_prefix(prefix, local.state.cluster.store_only))?;
        let (store, key) = (local.store().await?, format!("{RECORDS}{name}"));
        let stored = store.get::<CredentialsRecord>(&key).await?;
        let (old, revision) = stored.map_or((None, 0), |it| (Some(it.value), it.revision));
        if self.revoke {
            let known = deny_list::exchange(local, &[]).await.merged;
            let entry = known.build_next(HolderKind::Application, name);
            ensure!(old.is_some(), "{name} has no credentials");
            // The deletion of the user protects the keys on the servers that have not confirmed.
            revoke::publish(local, &entry).await?;
            help::print_stdout(&format!("{name} has no access to any key now.\n"));
            return Ok(());
        }
        let revoked = deny_list::read(local, &store).await?;
        ensure!(
            old.as_ref().is_none_or(|it| !revoked.denies(HolderKind::Application, name, &it.user)),
            "the revocation of {name} has not finished: first run `engram cluster revoke application \
             {name}`"
        );
        if let Some(old) =
            old.as_ref().filter(|it| (&it.prefix, &it.read_only) != (prefix, read_only))
        {
            bail!(
                "{name} already has {}: repeat those flags, or first run `engram cluster revoke \
                 application {name}`",
                old.describe_access()
            );
        }
        let user =
            old.map_or_else(|| format!("{name}@{:016x}", rand::random::<u64>()), |it| it.user);
        let keyring = Keyring::load(&local.folder.0)?;
        let request = CertificateRequest::new(&user, Vec::new(), Vec::new());
        let pair = keyring.ca(CaName::Store).current.issue(request, &[CLIENT_AUTH], self.ttl)?;
        let issued = IssuedCertificate::new(name, &pair)?;
        let record =
            CredentialsRecord { issued, user, prefix: prefix.clone(), read_only: *read_only };

        let [env, ca, client] = self.claim_files(&store.servers().await?)?;
        let revocation = revoked.find(HolderKind::Application, name);
        deny_list::exempt(local, &store, revocation, &record.user).await?;
        // Order: the record comes before the user, so that every user can be revoked.
        ensure!(
            store.put_if(&key, &record, revision).await?,
            "another command has just changed {name}"
        );
        grant(&store, &record).await?;
        write_if_changed(&ca, &keyring.ca_bundle(CaName::Store))?;
        write_if_changed(&client, &(pair.certificate + &pair.key))?;
        let (access, end) = (record.describe_access(), format_time(record.issued.expires_at_s));
        let [env, ca, client] = [env.display(), ca.display(), client.display()];
        help::print_stdout(&format!(
            "{name} has {access} until {end}.\n  certificate and key  {client}\n  \
             CA                   {ca}\n  etcdctl's variables  {env}\n  \
             user in the store    {}\n",
            record.user
        ));
        Ok(())
    }

    /// Writes the file `env`, whose first line marks the three files as this command's own, and
    /// returns their paths.
    fn claim_files(&self, servers: &[ServerRecord]) -> Result<[PathBuf; 3]> {
        let folder = std::path::absolute(self.out.as_deref().unwrap_or(self.name.as_ref()))?;
        let paths = ["env", "ca.crt", "client.pem"].map(|file| folder.join(file));
        let [env, ca, client] = &paths;
        let mark = format!("# Written by `engram cluster credentials {}`.", self.name);
        let is_own = std::fs::read_to_string(env).is_ok_and(|text| text.contains(&mark));
        if let Some(path) = paths.iter().find(|path| !is_own && path.symlink_metadata().is_ok()) {
            bail!(
                "{} exists, and is not a file of {}: choose another --out",
                path.display(),
                self.name
            );
        }
        durable::make_folder(&folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        write_if_changed(env, &format!("{mark}\n{}", format_store_variables(servers, ca, client)))?;
        Ok(paths)
    }
}

/// Prints the shell variables with which the administrator's tools reach the cluster.
pub(crate) async fn print_environment(local: &LocalServer) -> Result<()> {
    // The tools are needed most when the cluster is broken, so this works without the store too.
    let servers = async { local.store().await?.list_servers(true).await }.await;
    let servers = servers.unwrap_or_else(|_| vec![local.state.server.clone()]);
    let pki = local.folder.pki();
    let mut text = format_store_variables(&servers, &pki.ca(CaName::Store), &pki.store_admin().key);
    if !local.state.cluster.store_only {
        text += &format_export("KUBECONFIG", &pki.kubeconfig().to_string_lossy());
    }
    help::print_stdout(&text);
    Ok(())
}

fn check_prefix(prefix: &str, store_only: bool) -> Result<()> {
    for reserved in KUBERNETES_PREFIXES.into_iter().filter(|_| !store_only).chain([PREFIX]) {
        let overlaps = reserved.starts_with(prefix) || prefix.starts_with(reserved);
        ensure!(!overlaps, "--prefix {prefix:?} overlaps the cluster's own keys at {reserved}");
    }
    Ok(())
}

fn format_store_variables(servers: &[ServerRecord], ca: &Path, client: &Path) -> String {
    let urls: Vec<String> = servers.iter().map(ServerRecord::client_url).collect();
    let files = [("ETCDCTL_CACERT", ca), ("ETCDCTL_CERT", client), ("ETCDCTL_KEY", client)];
    let files = files.map(|(name, path)| format_export(name, &path.to_string_lossy()));
    format_export("ETCDCTL_ENDPOINTS", &urls.join(",")) + &files.concat()
}

fn format_export(name: &str, value: &str) -> String {
    format!("export {name}='{}'\n", value.replace('\'', r"'\''"))
}
