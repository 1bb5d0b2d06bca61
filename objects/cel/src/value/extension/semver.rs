//! Parses and orders semantic versions.

use std::cmp::Ordering;

/// A semantic version. Comparisons ignore the build metadata.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct SemanticVersion {
    pub(crate) numbers: [u64; 3],
    prerelease: Vec<String>,
}

impl PartialEq for SemanticVersion {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for SemanticVersion {}

impl PartialOrd for SemanticVersion {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for SemanticVersion {
    fn cmp(&self, other: &Self) -> Ordering {
        // A version comes after all its prereleases.
        let release = self.prerelease.is_empty().cmp(&other.prerelease.is_empty());
        let parts = self.prerelease.iter().zip(&other.prerelease);
        let parts = parts.map(|(one, other)| compare_parts(one, other));
        self.numbers
            .cmp(&other.numbers)
            .then(release)
            .then_with(|| parts.fold(Ordering::Equal, Ordering::then))
            .then(self.prerelease.len().cmp(&other.prerelease.len()))
    }
}

/// Compares two prerelease identifiers. Numeric identifiers compare by value and sort before
/// alphanumeric ones.
fn compare_parts(one: &str, other: &str) -> Ordering {
    match (one.parse::<u64>(), other.parse::<u64>()) {
        (Ok(one), Ok(other)) => one.cmp(&other),
        (Ok(_), Err(_)) => Ordering::Less,
        (Err(_), Ok(_)) => Ordering::Greater,
        (Err(_), Err(_)) => one.cmp(other),
    }
}

pub(crate) fn parse(text: &str) -> Result<SemanticVersion, String> {
    if text.is_empty() {
        return Err("Version string empty".to_owned());
    }
    let mut parts = text.splitn(3, '.');
    let (Some(major), Some(minor), Some(rest)) = (parts.next(), parts.next(), parts.next()) else {
        return Err("No Major.Minor.Patch elements found".to_owned());
    };
    let (rest, build) = rest.split_once('+').map_or((rest, None), |(rest, b)| (rest, Some(b)));
    let (patch, prerelease) = rest.split_once('-').map_or((rest, None), |(p, pre)| (p, Some(pre)));
    let numbers = [
        plain_number(major, "Major")?,
        plain_number(minor, "Minor")?,
        plain_number(patch, "Patch")?,
    ];
    let prerelease: Vec<String> =
        prerelease.into_iter().flat_map(|text| text.split('.')).map(str::to_owned).collect();
    for part in &prerelease {
        identifier(part, "Prerelease")?;
        let is_number = part.bytes().all(|byte| byte.is_ascii_digit());
        if is_number && part.len() > 1 && part.starts_with('0') {
            return Err(format!(
                "Numeric PreRelease version must not contain leading zeroes \"{part}\""
            ));
        }
    }
    for part in build.into_iter().flat_map(|text| text.split('.')) {
        identifier(part, "Build meta data")?;
    }
    Ok(SemanticVersion { numbers, prerelease })
}

fn plain_number(text: &str, name: &str) -> Result<u64, String> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(format!(
            "Invalid character(s) found in {} number \"{text}\"",
            name.to_lowercase()
        ));
    }
    if text.len() > 1 && text.starts_with('0') {
        return Err(format!("{name} number must not contain leading zeroes \"{text}\""));
    }
    text.parse().map_err(|_| format!("strconv.ParseUint: parsing \"{text}\": value out of range"))
}

fn identifier(part: &str, name: &str) -> Result<(), String> {
    if part.is_empty() {
        return Err(format!("{name} is empty"));
    }
    if part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return Ok(());
    }
    Err(format!("Invalid character(s) found in {} \"{part}\"", name.to_lowercase()))
}
