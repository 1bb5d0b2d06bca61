//! Parses the address of an archive, and connects to it.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting};
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};
use url::Url;

use crate::error::{ArchiveError, Result};

/// The settings of which one must name the source of credentials. Otherwise the client would wait
/// for a metadata service that most machines do not have.
const CREDENTIALS: [Setting; 5] = [
    Setting::AccessKeyId,
    Setting::WebIdentityTokenFile,
    Setting::ContainerCredentialsRelativeUri,
    Setting::ContainerCredentialsFullUri,
    Setting::MetadataEndpoint,
];

/// The address of an archive. It never holds a credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveUrl {
    /// The absolute path of a folder.
    Folder(PathBuf),
    /// `s3://BUCKET/PREFIX`, optionally with the parameters `endpoint` and `region`.
    S3(Url),
}

impl FromStr for ArchiveUrl {
    type Err = ArchiveError;

    fn from_str(text: &str) -> Result<Self> {
        let (text, invalid) =
            (text.trim(), |reason: &str| ArchiveError::Invalid(reason.to_owned()));
        let unknown = || invalid("an archive is a folder, or s3://BUCKET/PREFIX");
        if !text.contains(":/") && !text.to_lowercase().starts_with("s3:") {
            return std::path::absolute(text).map(Self::Folder).map_err(|_| unknown());
        }
        let url = Url::parse(text).map_err(|_| unknown())?;
        if url.scheme() == "file" {
            return url.to_file_path().map(Self::Folder).map_err(|()| unknown());
        }
        if url.scheme() != "s3" || !url.has_host() || url.fragment().is_some() {
            return Err(unknown());
        }
        if !url.username().is_empty() || url.query_pairs().any(|(_, value)| value.contains('@')) {
            return Err(invalid("give credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"));
        }
        if url.port().is_some()
            || url.query_pairs().any(|it| it.0 != "endpoint" && it.0 != "region")
        {
            return Err(invalid("write s3://BUCKET/PREFIX?endpoint=https://HOST:PORT&region=NAME"));
        }
        Ok(Self::S3(url))
    }
}

impl std::fmt::Display for ArchiveUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Folder(path) => path.display().fmt(f),
            Self::S3(url) => url.fmt(f),
        }
    }
}

impl ArchiveUrl {
    /// Returns the path if the archive is a folder.
    pub fn folder(&self) -> Option<&Path> {
        if let Self::Folder(path) = self { Some(path) } else { None }
    }

    /// Creates a client, without sending a request.
    pub(super) fn connect(&self) -> Result<Arc<dyn ObjectStore>> {
        let store = match self {
            Self::Folder(path) if path.is_file() => {
                Err("an archive is a folder, but this is a file; for a snapshot, \
                use `engram util snapshot`"
                    .into())
            }
            Self::Folder(path) if !path.is_dir() => Err("there is no such folder".into()),
            Self::Folder(path) => LocalFileSystem::new_with_prefix(path)
                .map(|it| Arc::new(it.with_fsync(true).with_automatic_cleanup(true)) as _)
                .map_err(Into::into),
            Self::S3(url) => connect_s3(url),
        };
        store.map_err(|error| ArchiveError::Invalid(format!("{self}: {error}")))
    }
}

fn connect_s3(url: &Url) -> Result<Arc<dyn ObjectStore>, Box<dyn std::error::Error>> {
    let retry = RetryConfig {
        max_retries: 3,
        retry_timeout: Duration::from_secs(60),
        ..Default::default()
    };
    let mut builder = AmazonS3Builder::from_env()
        .with_bucket_name(url.host_str().unwrap_or_default())
        .with_config(Setting::Client(ClientConfigKey::AllowHttp), "true")
        .with_retry(retry);
    for (name, value) in url.query_pairs() {
        let setting = if name == "region" { Setting::Region } else { Setting::S3Endpoint };
        builder = builder.with_config(setting, value);
    }
    let read = |setting: &Setting| builder.get_config_value(setting).filter(|it| !it.is_empty());
    if CREDENTIALS.iter().all(|setting| read(setting).is_none()) {
        return Err("no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into());
    }
    // The client panics if these settings do not fit into a URL or a header.
    let is_url = |text: String| Url::parse(&text).is_ok_and(|it| it.scheme().starts_with("http"));
    if !read(&Setting::S3Endpoint).or(read(&Setting::Endpoint)).is_none_or(is_url) {
        return Err("the endpoint must start with https:// or http://".into());
    }
    let plain = [
        Setting::AccessKeyId,
        Setting::Token,
        Setting::Region,
        Setting::Endpoint,
        Setting::S3Endpoint,
    ];
    let is_odd =
        |it: &&Setting| read(it).is_some_and(|it| !it.bytes().all(|it| it.is_ascii_graphic()));
    if let Some(setting) = plain.iter().find(is_odd) {
        return Err(format!("{} has a space or another invalid character", setting.as_ref()).into());
    }
    let prefix = object_store::path::Path::from_url_path(url.path())?;
    Ok(Arc::new(PrefixStore::new(builder.build()?, prefix)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_url_is_not_taken_for_a_folder_and_its_secret_is_not_repeated() {
        for text in [
            "",
            "s3:/b",
            "s3:b",
            "s3://",
            "gs://b",
            "s3://h:9000/b",
            "s3://id:hunter2@b",
            "s3://b?key=hunter2",
        ] {
            assert!(!text.parse::<ArchiveUrl>().unwrap_err().to_string().contains("hunter2"));
        }
        assert_eq!("file:///a%20b".parse::<ArchiveUrl>().unwrap().to_string(), "/a b");
        assert_eq!(" S3://b/p ".parse::<ArchiveUrl>().unwrap().to_string(), "s3://b/p");
    }
}
