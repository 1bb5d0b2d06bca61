//! Searches everything that a server wrote for leaked passwords and tokens.

use std::path::Path;

use anyhow::Result;

use super::step::PASSWORD_MARK;

/// Searches all logs and data files under a folder, and returns the findings without quoting the
/// secrets.
///
/// Tokens are searched for only in logs, because the Raft entry that issues a simple token contains
/// the token's prefix, as in etcd.
pub(super) fn find_leaks(top: &Path, tokens: &[String]) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    let mut folders = vec![top.to_owned()];
    let mut files = 0;
    let letters: Vec<&str> =
        tokens.iter().map(|token| token.split('.').next().unwrap_or_default()).collect();
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            files += 1;
            let content = std::fs::read(&path)?;
            if contains_secret(&content, PASSWORD_MARK) {
                findings.push(format!("a password is in {}", path.display()));
            }
            let is_log = path.parent() == Some(top) && path.is_file();
            if is_log && letters.iter().any(|letters| contains_secret(&content, letters)) {
                findings.push(format!("a token is in {}", path.display()));
            }
        }
    }
    if files < 2 {
        findings.push(format!("only {files} files were searched"));
    }
    Ok(findings)
}

/// Returns whether the content contains the secret. Most bytes are examined only once.
fn contains_secret(content: &[u8], secret: &str) -> bool {
    let Some(&first) = secret.as_bytes().first() else { return false };
    let mut rest = content;
    while let Some(at) = rest.iter().position(|byte| *byte == first) {
        rest = &rest[at..];
        if rest.starts_with(secret.as_bytes()) {
            return true;
        }
        rest = &rest[1..];
    }
    false
}
