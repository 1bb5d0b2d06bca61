//! Reads and writes SubjectPublicKeyInfo, the form of a public key in certificates and requests.

use ::aws_lc_rs::signature::{self, EcdsaVerificationAlgorithm, ParsedPublicKey};
use rustls::SignatureScheme;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{AlgorithmIdentifier, SignatureVerificationAlgorithm, alg_id};

use crate::der::{self, Element};

/// The signature algorithm of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Algorithm {
    Rsa,
    P256,
    P384,
    P521,
}

impl Algorithm {
    pub(crate) const ALL: [Self; 4] = [Self::Rsa, Self::P256, Self::P384, Self::P521];

    /// Returns the X.509 algorithm identifier for public keys of this type.
    pub(crate) fn key_identifier(self) -> AlgorithmIdentifier {
        match self {
            Self::Rsa => alg_id::RSA_ENCRYPTION,
            Self::P256 => alg_id::ECDSA_P256,
            Self::P384 => alg_id::ECDSA_P384,
            Self::P521 => alg_id::ECDSA_P521,
        }
    }

    /// Returns the X.509 algorithm identifier for signatures by keys of this type.
    pub(crate) fn signature_identifier(self) -> AlgorithmIdentifier {
        match self {
            Self::Rsa => alg_id::RSA_PKCS1_SHA256,
            Self::P256 => alg_id::ECDSA_SHA256,
            Self::P384 => alg_id::ECDSA_SHA384,
            Self::P521 => alg_id::ECDSA_SHA512,
        }
    }

    pub(crate) fn scheme(self) -> SignatureScheme {
        match self {
            Self::Rsa => SignatureScheme::RSA_PKCS1_SHA256,
            Self::P256 => SignatureScheme::ECDSA_NISTP256_SHA256,
            Self::P384 => SignatureScheme::ECDSA_NISTP384_SHA384,
            Self::P521 => SignatureScheme::ECDSA_NISTP521_SHA512,
        }
    }

    /// Returns the name of the curve and the length of a coordinate in bytes, or `None` for RSA.
    pub(crate) fn curve(self) -> Option<(&'static str, usize)> {
        match self {
            Self::Rsa => None,
            Self::P256 => Some(("P-256", 32)),
            Self::P384 => Some(("P-384", 48)),
            Self::P521 => Some(("P-521", 66)),
        }
    }
}

/// Returns the verification algorithm for a key type and a signature type. Both are X.509 algorithm
/// identifiers without the outermost tag. SHA-1, MD5 and RSA keys below 2048 bits never verify.
pub(crate) fn verifier(
    key: &[u8],
    signature: &[u8],
) -> Option<&'static dyn SignatureVerificationAlgorithm> {
    let has_optional_null = Algorithm::ALL.iter().any(|known| *known.key_identifier() == *key);
    let is_ed25519 = *alg_id::ED25519 == *key && key == signature;
    let all = aws_lc_rs::default_provider().signature_verification_algorithms.all;
    all.iter().copied().filter(|one| *one.public_key_alg_id() == *key).find(|one| {
        is_ed25519 || (has_optional_null && is_same_algorithm(&one.signature_alg_id(), signature))
    })
}

/// Compares two encodings of an algorithm identifier, ignoring a NULL parameter, which only some
/// signers write. The depth of `known` bounds the recursion.
fn is_same_algorithm(known: &[u8], given: &[u8]) -> bool {
    let [Some(known), Some(given)] = [known, given].map(|content| {
        let mut values = Element::read_all(content)?;
        if let [Element { tag: der::OID, .. }, Element { raw: [der::NULL, 0], .. }] = values[..] {
            values.pop();
        }
        Some(values)
    }) else {
        return false;
    };
    let is_same = |(known, given): (&Element<'_>, &Element<'_>)| {
        let is_nested = known.tag == given.tag && known.tag & 0x20 != 0;
        known.raw == given.raw || (is_nested && is_same_algorithm(known.content, given.content))
    };
    known.len() == given.len() && known.iter().zip(&given).all(is_same)
}

/// Splits a SubjectPublicKeyInfo into its algorithm identifier and its key bits.
pub(crate) fn split_key_info(info: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let [kind, key] = Element::read(info)?.fields()?;
    kind.algorithm()?;
    Some((kind.content.to_vec(), key.whole_bytes()?.to_vec()))
}

/// Returns whether a SubjectPublicKeyInfo is valid. Compat: as in Go, a key of an unknown type is
/// valid, but a key on an unknown curve is not.
pub(crate) fn is_well_formed(info: &[u8]) -> bool {
    /// The OID of the curve P-224, 1.3.132.0.33, with its tag and length.
    const P224: &[u8] = &[0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x21];
    let Some((kind, bits)) = split_key_info(info) else { return false };
    let is = |id: AlgorithmIdentifier| *id == *kind;
    // An algorithm identifier starts with the OID of the key type, whose second byte is its length.
    let has_type_of = |id: AlgorithmIdentifier| kind.starts_with(&id[..2 + usize::from(id[1])]);
    let is_point = |curve: &'static EcdsaVerificationAlgorithm| {
        bits.starts_with(&[4]) && ParsedPublicKey::new(curve, &bits).is_ok()
    };
    if has_type_of(alg_id::RSA_ENCRYPTION) {
        is(alg_id::RSA_ENCRYPTION) && is_rsa_key(&bits).is_some()
    } else if has_type_of(alg_id::ECDSA_P256) {
        (is(alg_id::ECDSA_P256) && is_point(&signature::ECDSA_P256_SHA256_ASN1))
            || (is(alg_id::ECDSA_P384) && is_point(&signature::ECDSA_P384_SHA384_ASN1))
            || (is(alg_id::ECDSA_P521) && is_point(&signature::ECDSA_P521_SHA512_ASN1))
            || (kind.ends_with(P224) && bits.len() == 57)
    } else {
        !has_type_of(alg_id::ED25519) || (is(alg_id::ED25519) && bits.len() == 32)
    }
}

fn is_rsa_key(key: &[u8]) -> Option<()> {
    let [modulus, exponent] = Element::read(key)?.fields()?;
    (der::unsigned(modulus.expect(der::INTEGER)?)? != [0] && exponent.count()? > 0).then_some(())
}

/// Encodes a public key as a SubjectPublicKeyInfo.
pub(crate) fn encode_key_info(algorithm: Algorithm, key: &[u8]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            writer
                .next()
                .write_sequence(|writer| writer.next().write_der(&algorithm.key_identifier()));
            writer.next().write_bitvec_bytes(key, key.len() * 8);
        });
    })
}

/// Returns the modulus and the exponent of an RSA key, without leading zeros.
pub(crate) fn rsa_numbers(key: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let parsed = yasna::parse_der(key, |reader| {
        reader.read_sequence(|reader| {
            let (modulus, _) = reader.next().read_bigint_bytes()?;
            let (exponent, _) = reader.next().read_bigint_bytes()?;
            Ok((modulus, exponent))
        })
    });
    let plain = |number: Vec<u8>| number.into_iter().skip_while(|byte| *byte == 0).collect();
    parsed.ok().map(|(modulus, exponent)| (plain(modulus), plain(exponent)))
}
