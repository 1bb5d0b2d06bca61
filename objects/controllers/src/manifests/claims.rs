//! Decides which version of an object applies when several files or servers describe it.
//!
//! Each server publishes a claim for each of its objects. A changed manifest gets a higher
//! generation than all claims so far, so the latest change wins without comparing clocks. The
//! claims are in a Secret, because the digest of a short password would reveal the password.
//!
//! Invariant: all servers choose the same version from the same claims.

use std::collections::BTreeMap;

use controller_runtime::api::Api;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ObjectReference, Secret};
use kube::Client;
use kube::api::{Patch, PatchParams};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{MANAGER, Manifest, ManifestFile, ManifestFiles};

const NAMESPACE: &str = "kube-system";
const DATA_KEY: &str = "claims.json";

/// The claims of all servers, by the server's name.
pub(super) struct Claims(BTreeMap<String, ServerClaims>);

#[derive(PartialEq, Serialize, Deserialize)]
struct ServerClaims {
    version: u32,
    /// The claims, by [`Manifest::key`].
    objects: BTreeMap<String, Vec<Claim>>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Claim {
    namespace: String,
    file: String,
    digest: String,
    generation: u64,
}

impl Claims {
    /// Reads the claims of all servers, and publishes those of the server `own`.
    pub(super) async fn exchange(
        client: &Client,
        own: &str,
        servers: &[String],
        files: &ManifestFiles,
    ) -> Result<Self, kube::Error> {
        let secrets = Api::<Secret>::namespaced(client.clone(), NAMESPACE);
        let mut all = Self(BTreeMap::new());
        let mut names: Vec<&str> = servers.iter().map(String::as_str).collect();
        names.retain(|name| *name != own);
        names.push(own);
        for server in names {
            let secret = secrets.get_opt(&secret_name(server)).await?;
            let bytes = secret.and_then(|secret| secret.data?.remove(DATA_KEY));
            let claims = bytes.and_then(|bytes| serde_json::from_slice(&bytes.0).ok());
            all.0.extend(claims.map(|claims| (server.to_owned(), claims)));
        }
        let claims = all.derive(own, files);
        if all.0.get(own) != Some(&claims) {
            let (name, bytes) = (secret_name(own), json!(claims).to_string().into_bytes());
            let secret = json!({
                "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name},
                "data": {DATA_KEY: ByteString(bytes)},
            });
            secrets
                .patch(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(secret))
                .await?;
            all.0.insert(own.to_owned(), claims);
        }
        Ok(all)
    }

    /// Returns the claims that follow from a server's files and its earlier claims.
    fn derive(&self, server: &str, files: &ManifestFiles) -> ServerClaims {
        let earlier = self.0.get(server).map(|claims| &claims.objects);
        let mut objects = earlier.cloned().unwrap_or_default();
        // A file that cannot be read keeps its claims, so that no older version takes over.
        objects.retain(|_, claims| {
            claims
                .retain(|it| !matches!(files.get(&it.file), None | Some(ManifestFile::Objects(_))));
            !claims.is_empty()
        });
        for (file, content) in files {
            for manifest in content.objects() {
                let key = manifest.key();
                let mut own = earlier.and_then(|it| it.get(&key)).into_iter().flatten();
                let highest = self.for_key(&key).map(|(_, claim)| claim.generation).max();
                let generation = match (own.find(|it| it.digest == manifest.digest), highest) {
                    (Some(unchanged), _) => unchanged.generation,
                    // The files with which a server joins may be old copies.
                    (None, Some(_)) if earlier.is_none() => 0,
                    (None, highest) => highest.unwrap_or(0).saturating_add(1),
                };
                let (namespace, digest) = (manifest.namespace.clone(), manifest.digest.clone());
                let claim = Claim { namespace, file: file.clone(), digest, generation };
                objects.entry(key).or_default().push(claim);
            }
        }
        ServerClaims { version: 1, objects }
    }

    /// Returns the file and server of the version that applies, if it differs from `manifest`.
    /// Among equal generations, the last server, file and document win.
    pub(super) fn find_overriding(&self, manifest: &Manifest, namespaced: bool) -> Option<String> {
        let key = manifest.key();
        let rivals =
            self.for_key(&key).filter(|it| !namespaced || it.1.namespace == manifest.namespace);
        let (server, winner) =
            rivals.max_by_key(|&(server, it)| (it.generation, server, &it.file))?;
        (winner.digest != manifest.digest)
            .then(|| format!("{} on the server {server}", winner.file))
    }

    fn for_key<'a>(&'a self, key: &'a str) -> impl Iterator<Item = (&'a String, &'a Claim)> {
        self.0.iter().flat_map(move |(server, claims)| {
            claims.objects.get(key).into_iter().flatten().map(move |claim| (server, claim))
        })
    }
}

/// Returns the subject of the events about a server's files.
pub(super) fn reference(server: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Secret".to_owned()),
        namespace: Some(NAMESPACE.to_owned()),
        name: Some(secret_name(server)),
        ..ObjectReference::default()
    }
}

fn secret_name(server: &str) -> String {
    format!("{MANAGER}-{server}")
}
