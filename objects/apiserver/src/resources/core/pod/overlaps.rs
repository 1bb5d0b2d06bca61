//! Warnings of files in one volume that take each other's place.

use crate::validation::at::At;

/// A file, and where its content comes from.
struct File {
    path: String,
    source: String,
}

impl File {
    fn of(path: &str, source: &str) -> Self {
        Self { path: path.trim_end_matches('/').to_owned(), source: source.to_owned() }
    }

    fn shown(&self) -> String {
        match self.source.as_str() {
            "" => format!("\"{}\"", self.path),
            source => format!("\"{}\" ({source})", self.path),
        }
    }

    /// The same path, or one that is a folder of the other.
    fn overlaps(&self, other: &Self) -> bool {
        let is_in = |inner: &str, outer: &str| {
            inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        !self.path.is_empty() && (is_in(&self.path, &other.path) || is_in(&other.path, &self.path))
    }
}

/// Looks at each volume that is made of files.
pub(super) fn warnings(volumes: &At, warnings: &mut Vec<String>) {
    for volume in volumes.items() {
        let name = volume.text_of("name");
        let mut tell = |files: Vec<File>, source: &str| {
            for (index, file) in files.iter().enumerate() {
                for other in files[..index].iter().filter(|other| file.overlaps(other)) {
                    warnings.push(format!(
                        "volume \"{name}\" ({source}): overlapping paths: {} with {}",
                        file.shown(),
                        other.shown()
                    ));
                }
            }
        };
        for (field, kind, named) in
            [("configMap", "ConfigMap", "name"), ("secret", "Secret", "secretName")]
        {
            let source = volume.at(field);
            let shown = format!("{kind} \"{}\"", source.text_of(named));
            tell(items(&source, ""), &shown);
        }
        tell(items(&volume.at("downwardAPI"), ""), "DownwardAPI");
        let sources = volume.at("projected.sources");
        tell(sources.items().flat_map(|source| projected(&source)).collect(), "Projected");
        let nothing = sources.items().filter(|source| source.entries().next().is_none()).count();
        let words = format!("volume \"{name}\" (Projected) has no sources provided");
        warnings.extend(std::iter::repeat_n(words, nothing));
    }
}

fn items(source: &At, shown: &str) -> Vec<File> {
    source.at("items").items().map(|item| File::of(item.text_of("path"), shown)).collect()
}

/// The files of one source of a projected volume.
fn projected(source: &At) -> Vec<File> {
    for (field, kind) in [("configMap", "ConfigMap"), ("secret", "Secret")] {
        let inner = source.at(field);
        if inner.has("items") {
            return items(&inner, &format!("{kind} \"{}\"", inner.text_of("name")));
        }
    }
    if source.has("downwardAPI.items") {
        return items(&source.at("downwardAPI"), "DownwardAPI");
    }
    let token = source.at("serviceAccountToken");
    if token.is_set() {
        return vec![File::of(token.text_of("path"), "ServiceAccountToken")];
    }
    let bundle = source.at("clusterTrustBundle");
    if bundle.is_set() {
        let name = if bundle.has("name") { "name" } else { "signerName" };
        let shown = format!("ClusterTrustBundle \"{}\"", bundle.text_of(name));
        return vec![File::of(bundle.text_of("path"), &shown)];
    }
    let certificate = source.at("podCertificate");
    [
        ("certificateChainPath", "PodCertificate chain"),
        ("keyPath", "PodCertificate key"),
        ("credentialBundlePath", "PodCertificate credential bundle"),
    ]
    .into_iter()
    .filter(|(field, _)| !certificate.at(field).is_empty())
    .map(|(field, shown)| File::of(certificate.text_of(field), shown))
    .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn files_that_take_each_others_place_are_told() {
        let volumes = json!({"volumes": [
            {"name": "a", "configMap": {"name": "m", "items": [
                {"key": "x", "path": "etc"},
                {"key": "y", "path": "etc/y/"},
                {"key": "z", "path": "etcetera"},
            ]}},
            {"name": "b", "projected": {"sources": [
                {"secret": {"name": "s", "items": [{"key": "t", "path": "t"}]}},
                {"serviceAccountToken": {"path": "t"}},
            ]}},
        ]});
        let mut reported = Vec::new();
        warnings(&At::root(&volumes).at("volumes"), &mut reported);
        assert_eq!(
            reported,
            [
                "volume \"a\" (ConfigMap \"m\"): overlapping paths: \"etc/y\" with \"etc\"",
                "volume \"b\" (Projected): overlapping paths: \"t\" (ServiceAccountToken) with \
                 \"t\" (Secret \"s\")",
            ]
        );
    }
}
