//! Reads and writes PEM: the one reader of key files, certificate files and signing requests.
//!
//! Invariant: a block that this module returns is the block that Go's `pem.Decode` returns, so an
//! approver written in Go and Engram's signer see the same request. Where Go skips a damaged
//! block, this module reports it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::der::{self, Element};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// An error from reading PEM data. No message shows the content of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// A block is cut off, or its content is not base64.
    #[error("a PEM block is damaged")]
    Damaged,
    /// No block holds a private key.
    #[error("no PEM private key was found")]
    NoKey,
    /// The private key needs a password.
    #[error("the private key is encrypted; decrypt it with `openssl pkey -in FILE -out NEW_FILE`")]
    Encrypted,
}

/// One PEM block.
#[derive(Clone, PartialEq, Eq)]
pub struct Block {
    /// The type, such as `CERTIFICATE`.
    pub label: String,
    /// Whether lines of the form `name: value` precede the content.
    pub has_headers: bool,
    /// The decoded content.
    pub contents: Vec<u8>,
}

/// Returns the blocks of a text in order. Text between blocks is ignored.
pub fn blocks(text: &[u8]) -> impl Iterator<Item = Result<Block, PemError>> {
    let mut lines = text.split(|byte| *byte == b'\n').map(trim_line);
    std::iter::from_fn(move || {
        let first = lines.find_map(|line| line.strip_prefix(BEGIN.as_bytes()))?;
        Some(read_block(first, &mut lines).ok_or(PemError::Damaged))
    })
}

fn trim_line(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    let last = line.iter().rposition(|byte| !b" \t".contains(byte));
    &line[..last.map_or(0, |last| last + 1)]
}

fn read_block<'a>(first: &[u8], lines: &mut impl Iterator<Item = &'a [u8]>) -> Option<Block> {
    let label = str::from_utf8(first).ok()?.strip_suffix(DASHES)?;
    let (mut has_headers, mut has_content, mut base64) = (false, false, Vec::new());
    for line in lines {
        if let Some(last) = line.strip_prefix(END.as_bytes()) {
            let contents = go_text::base64::decode(base64).ok().filter(|_| last == first)?;
            return Some(Block { label: label.to_owned(), has_headers, contents });
        }
        if !has_content && line.contains(&b':') {
            // Go's parser would start a new block at this line, so treat the block as damaged.
            if String::from_utf8_lossy(line).contains(BEGIN.trim_end()) {
                return None;
            }
            has_headers = true;
        } else {
            has_content = true;
            base64.extend(line.iter().filter(|byte| !b" \t\r".contains(byte)));
        }
    }
    None
}

/// Returns the blocks of a file, ignoring byte order marks. Editors on Windows put a mark before
/// the first block, and concatenating such files puts marks before later blocks.
///
/// *Errors*: a block is damaged.
pub fn file_blocks(file: &[u8]) -> Result<Vec<Block>, PemError> {
    blocks(String::from_utf8_lossy(file).replace('\u{feff}', "").as_bytes()).collect()
}

/// Returns the certificates of a file, which may hold none.
///
/// *Errors*: a block is damaged.
pub fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let blocks = file_blocks(file)?.into_iter().filter(|block| block.label == "CERTIFICATE");
    Ok(blocks.map(|block| block.contents.into()).collect())
}

/// Returns the first private key of a file: PKCS #1, SEC 1 or PKCS #8.
///
/// *Errors*: a block is damaged, or the key is missing or encrypted.
pub fn private_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    let key = file_blocks(file)?.into_iter().find(Block::is_private_key);
    key.ok_or(PemError::NoKey)?.into_private_key()
}

impl Block {
    pub(crate) fn is_private_key(&self) -> bool {
        self.label.ends_with("PRIVATE KEY")
    }

    /// Converts the block to a private key. Compat: as in Go, the content determines the encoding,
    /// not the label.
    pub(crate) fn into_private_key(self) -> Result<PrivateKeyDer<'static>, PemError> {
        if self.has_headers || self.label.starts_with("ENCRYPTED") {
            return Err(PemError::Encrypted);
        }
        PrivateKeyDer::try_from(self.contents).map_err(|_| PemError::NoKey)
    }
}

/// Encodes one PEM block.
#[must_use]
pub fn encode(label: &str, der: &[u8]) -> String {
    // 48 bytes make a line of 64 characters.
    let lines: String = der.chunks(48).map(|line| STANDARD.encode(line) + "\n").collect();
    format!("{BEGIN}{label}{DASHES}\n{lines}{END}{label}{DASHES}\n")
}

/// Writes a private key. An elliptic-curve key gets the label `EC PRIVATE KEY`, because Java's
/// fabric8 client reads every other label as RSA.
#[must_use]
pub fn encode_private_key(key: &PrivateKeyDer<'_>) -> String {
    let der = key.secret_der();
    match (key, pkcs8_to_sec1(der)) {
        (_, Some(sec1)) => encode("EC PRIVATE KEY", &sec1),
        (PrivateKeyDer::Sec1(_), _) => encode("EC PRIVATE KEY", der),
        (PrivateKeyDer::Pkcs1(_), _) => encode("RSA PRIVATE KEY", der),
        _ => encode("PRIVATE KEY", der),
    }
}

/// Moves the name of the curve from the PKCS #8 envelope into the key. *Source*: RFC 5915.
fn pkcs8_to_sec1(pkcs8: &[u8]) -> Option<Vec<u8>> {
    /// The OID `id-ecPublicKey`, 1.2.840.10045.2.1.
    const EC_PUBLIC_KEY: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
    let [_version, algorithm, key] = Element::read(pkcs8)?.fields()?;
    let [kind, curve] = algorithm.fields()?;
    kind.oid().filter(|oid| *oid == EC_PUBLIC_KEY)?;
    let fields = Element::read(key.expect(der::OCTET_STRING)?)?.children(der::SEQUENCE)?;
    let [version, secret, rest @ ..] = &fields[..] else { return None };
    Some(yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            writer.next().write_der(version.raw);
            writer.next().write_der(secret.raw);
            writer.next().write_tagged(yasna::Tag::context(0), |it| it.write_der(curve.raw));
            for field in rest.iter().filter(|field| field.tag != der::CONTEXT_0) {
                writer.next().write_der(field.raw);
            }
        });
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_label(text: &str) -> Option<Result<String, PemError>> {
        blocks(text.as_bytes()).next().map(|block| block.map(|block| block.label))
    }

    #[test]
    fn a_block_that_go_skips_is_never_returned() {
        let (first, second) = (encode("A", b"first"), encode("B", b"second"));
        assert_eq!(first_label(&format!("text\n{first}{second}")), Some(Ok("A".to_owned())));
        for prefix in [" ", "\u{feff}", "x"] {
            let text = format!("{prefix}{first}{second}");
            assert_eq!(first_label(&text), Some(Ok("B".to_owned())), "{text}");
        }
        for damaged in [
            first.replace("END A", "END C"),
            first.replace("-----END A-----\n", ""),
            first.replace("END A-----", "END A----- x"),
            first.replace("BEGIN A-----", "BEGIN A-----\r\r"),
            first.replace("BEGIN A-----", "BEGIN A-----\nname: -----BEGIN "),
            first.replace('=', "*"),
        ] {
            let text = format!("{damaged}{second}");
            assert_eq!(first_label(&text), Some(Err(PemError::Damaged)), "{text}");
        }
    }

    #[test]
    fn the_unused_bits_of_the_last_character_are_ignored() {
        let text = encode("A", b"{}").replace("e30=", "e31=");
        assert_eq!(first_label(&text), Some(Ok("A".to_owned())));
    }
}
