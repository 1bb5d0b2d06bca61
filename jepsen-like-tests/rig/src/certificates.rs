//! Writes the certificates of an [`Issuer`] to files, for the flags of servers and clients.

use std::path::{Path, PathBuf};

use crate::x509::{DAY, Issuer, Pair, now};

/// A test CA, with a folder for the certificates that it signs.
pub struct Ca {
    folder: PathBuf,
    issuer: Issuer,
}

/// A certificate and its key, as files.
#[derive(Debug, Clone)]
pub struct Files {
    /// The certificate's file.
    pub cert: PathBuf,
    /// The key's file.
    pub key: PathBuf,
    /// The contents of both files.
    pub pair: Pair,
}

/// The contents of a certificate to issue.
#[derive(Debug, Clone)]
pub struct CertificateSpec {
    /// The subject.
    pub common_name: &'static str,
    /// The addresses and DNS names.
    pub hosts: &'static [&'static str],
    /// The serial number, below 128.
    pub serial: u8,
    /// Whether the certificate has already expired.
    pub expired: bool,
    /// Whether the certificate is not valid yet.
    pub early: bool,
}

impl CertificateSpec {
    /// Describes a currently valid certificate for localhost.
    pub fn local(common_name: &'static str, serial: u8) -> Self {
        CertificateSpec {
            common_name,
            hosts: &["127.0.0.1", "localhost"],
            serial,
            expired: false,
            early: false,
        }
    }
}

impl Ca {
    /// Creates a CA with this name, whose files go into a subfolder of the same name.
    pub fn new(folder: &Path, name: &str) -> Self {
        let folder = folder.join(name);
        std::fs::create_dir_all(&folder).expect("a folder");
        let issuer = Issuer::new(name);
        std::fs::write(folder.join("ca.pem"), &issuer.pair.certificate).expect("written");
        Ca { folder, issuer }
    }

    /// Returns the path of the CA's own certificate.
    pub fn file(&self) -> PathBuf {
        self.folder.join("ca.pem")
    }

    /// Returns the CA's own certificate.
    pub fn pem(&self) -> &str {
        &self.issuer.pair.certificate
    }

    /// Issues a certificate and key into files with this base name, replacing existing files.
    pub fn sign(&self, name: &str, spec: &CertificateSpec) -> Files {
        let begin = now() + if spec.early { DAY } else { -2 * DAY };
        let end = now() + if spec.expired { -DAY } else { 30 * DAY };
        let pair =
            self.issuer.issue_for_hosts(spec.common_name, spec.hosts, spec.serial, begin..end);
        let [cert, key] = ["", "-key"].map(|end| self.folder.join(format!("{name}{end}.pem")));
        pair.write(&cert, &key).expect("written");
        Files { cert, key, pair }
    }

    /// Writes a certificate revocation list with these serial numbers, as DER.
    pub fn revoke(&self, serials: &[u8]) -> PathBuf {
        let path = self.folder.join("revoked.crl");
        std::fs::write(&path, self.issuer.revoke(serials)).expect("written");
        path
    }
}
