//! Parses the address of an archive, and connects to it.
//!
//! Invariant: an error never repeats the text, which may hold a secret. The same text has the same
//! meaning whether or not such a folder exists, because an earlier typo may have created it.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use url::Url;

use super::s3::{S3Settings, check_endpoint};
use crate::error::{ArchiveError, Result};

/// The schemes that other tools use for remote storage.
const SCHEMES: [&str; 12] =
    ["s3", "s3a", "s3n", "gs", "gcs", "az", "b2", "r2", "http", "https", "sftp", "file"];
/// The domains of hosted S3 servers that have no label `s3`.
const DOMAINS: [&str; 4] =
    [".amazonaws.com", ".googleapis.com", ".cloudflarestorage.com", ".digitaloceanspaces.com"];

const UNKNOWN_SCHEME: &str = "an archive is a folder, or s3://BUCKET/PREFIX";
const BROKEN_SCHEME: &str = "the URL does not start with s3://, as in s3://BUCKET/PREFIX";
const HAS_SERVER: &str = "this names a server, which belongs in the parameter `endpoint`: write \
    s3://BUCKET/PREFIX?endpoint=https://HOST:PORT&region=NAME";
const HAS_ARN: &str = "an ARN is not a URL: write s3://BUCKET/PREFIX";
const BAD_PARAMETERS: &str = "the only parameters are `endpoint` and `region`, each once and with \
    a value: write s3://BUCKET/PREFIX?endpoint=https://HOST:PORT&region=NAME";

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
        let text = text.trim();
        let lower = text.to_lowercase();
        let parsed = if lower.starts_with("s3://") {
            parse_s3(text).map(Self::S3)
        } else if lower.starts_with("file:/") {
            let path = Url::parse(text).ok().and_then(|url| url.to_file_path().ok());
            path.map(Self::Folder).ok_or("a file URL needs three slashes, as in file:///PATH")
        } else if text.contains(":/") {
            Err(find_typo(&lower).unwrap_or(UNKNOWN_SCHEME))
        } else if let Some(typo) = find_typo(&lower) {
            let message = format!("{typo}; for a folder of this name, start with ./");
            return Err(ArchiveError::Invalid(message));
        } else {
            std::path::absolute(text).map(Self::Folder).map_err(|_| UNKNOWN_SCHEME)
        };
        parsed.map_err(|reason| ArchiveError::Invalid(reason.to_owned()))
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
                use `engram backup`"
                    .into())
            }
            Self::Folder(path) if !path.is_dir() => Err("there is no such folder".into()),
            Self::Folder(path) => LocalFileSystem::new_with_prefix(path)
                .map(|it| Arc::new(it.with_fsync(true).with_automatic_cleanup(true)) as _)
                .map_err(Into::into),
            Self::S3(url) => S3Settings::from_env().connect(url),
        };
        store.map_err(|error| ArchiveError::Invalid(format!("{self}: {error}")))
    }
}

/// Returns the reason why a text in lower case is more likely a mistyped URL than a relative path.
fn find_typo(text: &str) -> Option<&'static str> {
    let (first, rest) = text.split_once(['/', '\\']).unwrap_or((text, ""));
    if matches!(first, "" | "." | "..") {
        return None;
    }
    let scheme = first.split(|it: char| !it.is_alphanumeric()).next().unwrap_or_default();
    let after_scheme = &first[scheme.len()..];
    let has_two_slashes =
        rest.starts_with(['/', '\\']) && !after_scheme.contains(char::is_alphanumeric);
    if first.starts_with("arn:") {
        Some(HAS_ARN)
    } else if is_server(first) {
        Some(HAS_SERVER)
    } else if SCHEMES.contains(&scheme) && (has_two_slashes || after_scheme.starts_with(':')) {
        Some(match scheme {
            "s3" => BROKEN_SCHEME,
            "http" | "https" => HAS_SERVER,
            _ => UNKNOWN_SCHEME,
        })
    } else if text.contains("?endpoint=") || text.contains("?region=") {
        Some(BROKEN_SCHEME)
    } else {
        // This is the form of scp, or of credentials before a host.
        (first.contains('@') && first.contains(':')).then_some(UNKNOWN_SCHEME)
    }
}

/// Returns whether a name is `HOST:PORT`, or the host of an S3 service.
fn is_server(name: &str) -> bool {
    // A lower number is more likely the minute in a name such as `backup-12:30`.
    let is_port = |port: &str| port.parse::<u16>().is_ok_and(|it| it >= 80);
    let has_port = name
        .rsplit_once(':')
        .is_some_and(|(host, port)| is_port(port) && (host.ends_with(']') || !host.contains(':')));
    let has_label = name.rsplit('.').skip(2).any(|label| label == "s3");
    has_port || has_label || DOMAINS.iter().any(|domain| name.ends_with(domain))
}

fn parse_s3(text: &str) -> Result<Url, &'static str> {
    let lower = text.to_lowercase();
    let location = lower["s3://".len()..].split('?').next().unwrap_or_default();
    let bucket = location.split('/').next().unwrap_or_default();
    if bucket.contains('@') {
        return Err("give credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    } else if bucket.is_empty() {
        return Err("the bucket's name is missing: write s3://BUCKET/PREFIX");
    } else if bucket.starts_with("arn:") {
        return Err(HAS_ARN);
    } else if bucket.contains(':') || DOMAINS.iter().any(|domain| bucket.ends_with(domain)) {
        return Err(HAS_SERVER);
    } else if text.contains('#')
        || ["&endpoint=", "&region="].iter().any(|it| location.contains(it))
    {
        return Err(BAD_PARAMETERS);
    }
    let url = Url::parse(text).map_err(|_| "the bucket's name has an invalid character")?;
    if object_store::path::Path::from_url_path(url.path()).is_err() {
        return Err("the prefix has an empty part between two slashes, or an invalid character");
    }
    let mut unused = vec!["endpoint", "region"];
    for (name, value) in url.query_pairs() {
        let known = unused.iter().position(|it| *it == name);
        unused.remove(known.filter(|_| !value.is_empty()).ok_or(BAD_PARAMETERS)?);
        if value.contains('@') {
            return Err("give credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
        } else if value.contains(['?', '=']) {
            return Err(BAD_PARAMETERS);
        } else if name == "endpoint" {
            check_endpoint(&value)?;
        }
    }
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_url_is_rejected_with_its_cause_and_without_its_secret() {
        for (cause, texts) in [
            ("start with s3://", r"s3//b/p S3//b s3:/b s3:b s3;//b s3::b s3:\\b s3\\b b?region=r"),
            ("start with s3://", "b/p?endpoint=http://h:9000"),
            ("names a server", "h:9000/b H:9000 10.0.0.1:443/b [::1]:9000/b s3://h:9000/b s3:9000"),
            ("names a server", "https://h/b HTTP//h/b s3.example.com/b b.s3.amazonaws.com/p"),
            ("names a server", "s3://s3.amazonaws.com/b s3://https://h/b storage.googleapis.com/b"),
            ("an ARN", "arn:aws:s3:::b/p ARN:aws-cn:s3:::b s3://arn:aws:s3:::b"),
            ("a folder, or s3://", "gs://b gs:b s3a//b ://b nas:/b me@nas:b id:hunter2@h/b"),
            ("three slashes", "file://backups/store"),
            ("name is missing", "s3:// s3:///b s3://?region=r"),
            ("empty part", "s3://b//p s3://b/p//q"),
            ("AWS_ACCESS_KEY_ID", "s3://id:hunter2@b s3://:hunter2@b"),
            ("AWS_ACCESS_KEY_ID", "s3://b?endpoint=http://id:hunter2@h"),
            ("only parameters", "s3://b?key=hunter2 s3://b?endpoint= s3://b?Region=r s3://b#p"),
            ("only parameters", "s3://b?region=r&region=s s3://b/p&region=r"),
            ("only parameters", "s3://b?endpoint=http://h?region=r"),
            ("https:// or http://", "s3://b?endpoint=h:9000 s3://b?endpoint=http:/h"),
        ] {
            for text in texts.split(' ') {
                let message = text.parse::<ArchiveUrl>().expect_err(text).to_string();
                assert!(message.contains(cause), "{text}: {message}");
                assert!(!message.contains("hunter2"), "{message}");
            }
        }
        assert!(" ".parse::<ArchiveUrl>().is_err());
    }

    #[test]
    fn folders_with_unusual_names_stay_folders() {
        let paths = "s3 s3/backups s3-backups//a backups//a /s3//b //nas/b ./s3//b ../h:9000/b \
            /mnt/h:9000 a/h:9000 backup-12:30 2026-01-31T14:05:00Z example.com/b 10.0.0.1/b \
            s3.old arnold etcd@1 file http-logs İ/b";
        for path in paths.split(' ') {
            let expected = ArchiveUrl::Folder(std::path::absolute(path).unwrap());
            assert_eq!(path.parse::<ArchiveUrl>().expect(path), expected);
        }
        assert_eq!("file:///a%20b".parse::<ArchiveUrl>().unwrap().to_string(), "/a b");
    }

    #[test]
    fn valid_urls_keep_their_text() {
        for text in ["s3://b", "s3://s3.a.b/region=eu/", "s3://B/p?endpoint=http://h:1&region=r"] {
            assert_eq!(text.parse::<ArchiveUrl>().expect(text).to_string(), text);
        }
        assert_eq!(" S3://b/p ".parse::<ArchiveUrl>().unwrap().to_string(), "s3://b/p");
    }
}
