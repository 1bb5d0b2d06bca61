//! The files that a setting names, and those that these files name in turn.
//!
//! Invariant: a copy is written only into the given folder, whatever its original path is.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use credentials::digest::sha256_hex;
use credentials::reload::FileContents;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use server::config::decode_text;

const FILE_BYTES_MAX: u64 = 512 << 10;
const FILES_MAX: usize = 64;
/// The endings of the names of the flags whose value is the path of an input file.
const FILE_FLAGS: [&str; 5] = ["file", "-config", "follow-cacert", "follow-cert", "follow-key"];
/// The fields that hold a path in kubeconfigs, and in the configurations of admission,
/// authorization and egress.
const PATH_FIELDS: [&str; 8] = [
    "caBundle",
    "certificate-authority",
    "client-certificate",
    "client-key",
    "clientCert",
    "clientKey",
    "kubeConfigFile",
    "tokenFile",
];

/// Files by their absolute paths on the machine where they were read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PolicyFiles(BTreeMap<String, PolicyFile>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum PolicyFile {
    Base64(String),
    /// The reason why the file was not read. Each server then uses the original path.
    Missing(String),
}

impl PolicyFiles {
    /// Reads the files that a value of the setting `name` needs, and makes its paths absolute.
    pub(super) fn capture(&mut self, name: &str, value: &str) -> String {
        map_value(name, value, |path| {
            let path = resolve(Path::new(""), path);
            self.read(name, &path, &read_from_disk);
            path
        })
    }

    /// Returns the files that the values of the setting `name` need, with the `accepted` contents
    /// in place of these. A reloaded file can name other files than before.
    pub(super) fn follow_reloads(
        &self,
        name: &str,
        values: &[String],
        accepted: &FileContents,
    ) -> Self {
        let source = |path: &str| match (self.0.get(path), accepted.get(Path::new(path))) {
            (Some(PolicyFile::Missing(cause)), _) => bail!("{cause}"),
            (_, Some(content)) => Ok(content.to_vec()),
            (Some(PolicyFile::Base64(content)), None) => Ok(STANDARD.decode(content)?),
            (None, None) => read_from_disk(path),
        };
        let mut files = Self::default();
        for value in values {
            map_value(name, value, |path| {
                files.read(name, path, &source);
                String::new()
            });
        }
        files
    }

    fn read(&mut self, name: &str, path: &str, source: &dyn Fn(&str) -> Result<Vec<u8>>) {
        if self.0.contains_key(path) {
            return;
        }
        let bytes = source(path).and_then(|bytes| {
            ensure!(bytes.len() as u64 <= FILE_BYTES_MAX, "it is larger than 512 KiB");
            ensure!(self.0.len() < FILES_MAX, "the setting names more than {FILES_MAX} files");
            Ok(bytes)
        });
        let file = match &bytes {
            Ok(bytes) => PolicyFile::Base64(STANDARD.encode(bytes)),
            Err(error) => PolicyFile::Missing(error.to_string()),
        };
        self.0.insert(path.to_owned(), file);
        map_document(name, path, &bytes.unwrap_or_default(), |named| {
            self.read(name, &named, source);
            named
        });
    }

    /// Returns the value with the paths of the copies in `folder`.
    pub(super) fn redirect(&self, name: &str, value: &str, folder: &Path) -> String {
        map_value(name, value, |path| self.locate(path, folder))
    }

    pub(super) fn write(&self, name: &str, folder: &Path, undoes_edits: bool) -> Result<()> {
        for (path, bytes) in self.list_outdated_copies(name, folder)? {
            let copy = PathBuf::from(self.locate(path, folder));
            if !undoes_edits && copy.exists() {
                continue;
            }
            durable::make_folder(folder)
                .and_then(|()| durable::replace_with_mode(&copy, &bytes, 0o600))
                .with_context(|| format!("cannot write {}", copy.display()))?;
        }
        Ok(())
    }

    /// Returns the original path and the right content of each copy that is missing or differs.
    pub(super) fn list_outdated_copies(
        &self,
        name: &str,
        folder: &Path,
    ) -> Result<Vec<(&str, Vec<u8>)>> {
        let mut outdated = Vec::new();
        for (path, file) in &self.0 {
            let PolicyFile::Base64(content) = file else { continue };
            let bytes = STANDARD.decode(content)?;
            let redirected = map_document(name, path, &bytes, |named| self.locate(&named, folder));
            let bytes = redirected.unwrap_or(bytes);
            if !std::fs::read(self.locate(path, folder)).is_ok_and(|old| old == bytes) {
                outdated.push((path.as_str(), bytes));
            }
        }
        Ok(outdated)
    }

    fn locate(&self, path: &str, folder: &Path) -> String {
        let Some(PolicyFile::Base64(_)) = self.0.get(path) else { return path.to_owned() };
        let name = path.rsplit('/').next().unwrap_or_default();
        format!("{}/{:.12}-{name:.40}", folder.display(), sha256_hex(path.as_bytes()))
    }

    pub(super) fn find_missing(&self) -> Option<(&String, &String)> {
        self.0.iter().find_map(|(path, file)| match file {
            PolicyFile::Missing(cause) => Some((path, cause)),
            PolicyFile::Base64(_) => None,
        })
    }

    /// Returns whether all originals belong to root or to this process's user.
    pub(super) fn are_trusted(&self) -> bool {
        let owners = [0, rustix::process::geteuid().as_raw()];
        self.0.keys().all(|path| std::fs::metadata(path).is_ok_and(|it| owners.contains(&it.uid())))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Reads a file up to the first byte beyond the limit.
fn read_from_disk(path: &str) -> Result<Vec<u8>> {
    ensure!(std::fs::metadata(path)?.is_file(), "it is not a regular file");
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn resolve(folder: &Path, path: &str) -> String {
    let path = folder.join(path);
    std::path::absolute(&path).unwrap_or(path).display().to_string()
}

/// Replaces each path in a value of the setting `name`.
fn map_value(name: &str, value: &str, mut map: impl FnMut(&str) -> String) -> String {
    match name {
        "apiserver-arg=runtime-config" => value.to_owned(),
        "apiserver-arg=tls-sni-cert-key" => {
            let (pair, hosts) = value.split_at(value.find(':').unwrap_or(value.len()));
            Vec::from_iter(pair.split(',').map(str::trim).map(map)).join(",") + hosts
        }
        "store-arg=auth-token" => {
            let options = value.split(',').map(|option| match option.split_once('=') {
                Some((key @ ("priv-key" | "pub-key"), path)) => format!("{key}={}", map(path)),
                _ => option.to_owned(),
            });
            Vec::from_iter(options).join(",")
        }
        _ if !value.is_empty() && FILE_FLAGS.iter().any(|end| name.ends_with(end)) => map(value),
        _ => value.to_owned(),
    }
}

/// Replaces each path in the YAML file at `path`, and returns the file as JSON if it has any.
fn map_document(
    name: &str,
    path: &str,
    bytes: &[u8],
    mut map: impl FnMut(String) -> String,
) -> Option<Vec<u8>> {
    let text = decode_text(bytes).ok().filter(|_| name.contains("config"))?;
    let mut document: Value = serde_saphyr::from_str(&text).ok()?;
    let folder = Path::new(path).parent()?;
    // Other files use this field for the paths of URLs.
    let has_plugins = document["kind"] == "AdmissionConfiguration";
    let mut has_paths = false;
    let mut pending = vec![("", &mut document)];
    while let Some((key, value)) = pending.pop() {
        let is_path = PATH_FIELDS.contains(&key) || (has_plugins && key == "path");
        match value {
            Value::Object(all) => pending.extend(all.iter_mut().map(|(key, it)| (&**key, it))),
            Value::Array(all) => pending.extend(all.iter_mut().map(|it| ("", it))),
            Value::String(named) if is_path && !named.is_empty() => {
                *named = map(resolve(folder, named));
                has_paths = true;
            }
            _ => {}
        }
    }
    has_paths.then(|| format!("{document:#}\n").into_bytes())
}
