//! Creates Engram's own keys, CAs, certificates and certificate requests, as PEM.
//!
//! Must not know: files, the clock, and when a certificate is renewed.

use std::time::{Duration, SystemTime};

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::KeyUsagePurpose::{CrlSign, DigitalSignature, KeyCertSign};
use rcgen::PublicKeyData as _;
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa};
use rustls::pki_types::PrivateKeyDer;
use sha2::{Digest as _, Sha256};

use crate::authority::{Authority, AuthorityError, Terms};
use crate::certificate::Certificate;
use crate::key::SigningKey;
use crate::pem;
use crate::request::CertificateRequest;

const DAY: Duration = Duration::from_secs(24 * 3600);
const CA_DAYS: u32 = 3652;

/// A certificate chain and its key, as PEM.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PemPair {
    /// The certificate chain.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

/// An error in generating a key, or in signing with it.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct IssuerError(#[from] rcgen::Error);

/// A private key that signs its own certificate, or a request for a certificate.
#[derive(Debug)]
pub struct KeyPair(rcgen::KeyPair);

impl KeyPair {
    /// Generates an ECDSA key on the curve P-256.
    pub fn generate() -> Result<Self, IssuerError> {
        Ok(Self(rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?))
    }

    /// Reads the first private key of a text. Returns `None` if there is no supported key.
    #[must_use]
    pub fn from_pem(text: &str) -> Option<Self> {
        rcgen::KeyPair::try_from(&pem::private_key(text.as_bytes()).ok()?).ok().map(Self)
    }

    /// Writes a generated key in the PKCS #8 format.
    #[must_use]
    pub fn to_pem(&self) -> String {
        self.0.serialize_pem()
    }

    /// Returns the SubjectPublicKeyInfo.
    #[must_use]
    pub fn public_der(&self) -> Vec<u8> {
        self.0.subject_public_key_info()
    }

    /// Creates the certificate of a CA for ten years, backdated by a day to tolerate clock skew.
    pub fn self_sign_ca(&self, common_name: &str, now: SystemTime) -> Result<String, IssuerError> {
        let mut params = new_params(&[(DnType::CommonName, common_name)], Vec::new())?;
        (params.not_before, params.not_after) = ((now - DAY).into(), (now + DAY * CA_DAYS).into());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![DigitalSignature, KeyCertSign, CrlSign];
        Ok(params.self_signed(&self.0)?.pem())
    }

    /// Creates the certificate of a member that has no CA. *Source*: etcd `SelfCert`.
    pub fn self_sign_member(
        &self,
        hosts: Vec<String>,
        now: SystemTime,
        days: u16,
    ) -> Result<String, IssuerError> {
        let mut params = new_params(&[(DnType::OrganizationName, "etcd")], hosts)?;
        (params.not_before, params.not_after) = (now.into(), (now + DAY * u32::from(days)).into());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![DigitalSignature, CrlSign];
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        Ok(params.self_signed(&self.0)?.pem())
    }

    /// Creates a serving certificate for the loopback address, which never needs renewal.
    pub fn self_sign_localhost(&self) -> Result<String, IssuerError> {
        let params = CertificateParams::new(["localhost", "127.0.0.1"].map(str::to_owned))?;
        Ok(params.self_signed(&self.0)?.pem())
    }

    /// Creates a request for the certificate of a user in one group.
    pub fn sign_request(
        &self,
        user: &str,
        group: &str,
        hosts: Vec<String>,
    ) -> Result<String, IssuerError> {
        let subject = [(DnType::OrganizationName, group), (DnType::CommonName, user)];
        Ok(new_params(&subject, hosts)?.serialize_request(&self.0)?.pem()?)
    }
}

/// Generates a key in the format that [every client reads](pem::encode_private_key).
pub fn new_key() -> Result<String, IssuerError> {
    let pkcs8 = KeyPair::generate()?.0.serialize_der();
    Ok(pem::encode_private_key(&PrivateKeyDer::Pkcs8(pkcs8.into())))
}

/// Issues a certificate that Engram may renew, for `digital signature` and the given usages.
pub fn issue(
    ca: &Authority,
    request: CertificateRequest,
    key: &SigningKey,
    usages: &[&str],
    now_seconds: i64,
    seconds: i64,
) -> Result<String, AuthorityError> {
    let usages = usages.iter().copied().chain(["digital signature"]);
    let usages: Vec<_> = usages.map(str::to_owned).collect();
    let serial = serial_for(&key.public().to_der());
    let terms = Terms { usages: &usages, now_seconds, seconds, serial };
    ca.sign(&request.with_key(key.public()), &terms)
}

/// Derives the serial number from the key. This marks the certificates that Engram may renew,
/// whichever CA signed them. It is not a secret and grants nothing.
#[must_use]
pub fn serial_for(key: &[u8]) -> [u8; 16] {
    let digest = Sha256::new_with_prefix("engram cert-dir").chain_update(key).finalize();
    let mut serial = [1; 16];
    serial[1..].copy_from_slice(&digest[..15]);
    serial
}

/// Returns whether PEM text holds the private key of a certificate.
#[must_use]
pub fn is_pair(certificate: &Certificate, key: &str) -> bool {
    SigningKey::from_pem(key).is_ok_and(|key| key.public().matches(certificate))
}

fn new_params(
    subject: &[(DnType, &str)],
    hosts: Vec<String>,
) -> Result<CertificateParams, IssuerError> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    for (kind, value) in subject {
        params.distinguished_name.push(kind.clone(), *value);
    }
    Ok(params)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_keys_are_on_the_curve_p_256() {
        assert_eq!(KeyPair::generate().unwrap().0.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }

    #[test]
    fn a_cross_certificate_repeats_the_exact_name_of_its_issuer() {
        let (key, now) = (include_str!("../tests/rsa.pem"), SystemTime::now());
        let mut params = new_params(&[(DnType::OrganizationName, "a")], Vec::new()).unwrap();
        params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 10]), "b");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let old = params.self_signed(&KeyPair::from_pem(key).unwrap().0).unwrap().pem();
        let new = KeyPair::generate().unwrap().self_sign_ca("new", now).unwrap();
        let cross = Authority::from_pem(&old, key).unwrap().cross_sign(&new).unwrap();

        let [old, new, cross] = [old, new, cross].map(|it| Certificate::from_pem(&it).unwrap());
        assert_eq!(cross.issuer.organizations(), ["a", "b"]);
        assert_eq!(cross.raw_issuer, old.raw_subject);
        assert!(cross.is_ca && cross.is_signed_by(&old));
        assert_eq!((cross.raw_subject, cross.key), (new.raw_subject, new.key));
    }
}
