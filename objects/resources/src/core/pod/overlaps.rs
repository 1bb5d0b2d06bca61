//! Warnings about files with overlapping paths in one volume.

use std::rc::Rc;

use api_base::validation::at::At;

/// The maximum number of overlapping pairs that are collected for one volume.
const PAIRS_MAX: usize = 1 << 16;

/// The maximum total size of these warnings for one pod, in bytes. It is more than a response can
/// carry.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// A file in a volume, and a description of the source of its content.
struct VolumeFile {
    path: String,
    source: Rc<str>,
}

impl VolumeFile {
    fn new(path: &str, source: impl Into<Rc<str>>) -> Self {
        Self { path: path.trim_end_matches('/').to_owned(), source: source.into() }
    }

    fn describe(&self) -> String {
        match &*self.source {
            "" => format!("\"{}\"", self.path),
            source => format!("\"{}\" ({source})", self.path),
        }
    }

    /// Returns whether the other path equals this file's path or is a directory that contains the
    /// file.
    fn is_in(&self, other: &Self) -> bool {
        let rest = self.path.strip_prefix(&other.path);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// Returns the index pairs of overlapping files in ascending order. In each pair, the later file
/// comes first.
fn overlapping_pairs(files: &[VolumeFile]) -> Vec<(usize, usize)> {
    let mut order: Vec<usize> = (0..files.len()).filter(|at| !files[*at].path.is_empty()).collect();
    // Sorting by path components puts all files in a directory right after that directory.
    order.sort_by(|one, other| files[*one].path.split('/').cmp(files[*other].path.split('/')));
    let (mut pairs, mut folders) = (Vec::new(), Vec::<usize>::new());
    for at in order {
        while folders.pop_if(|folder| !files[at].is_in(&files[*folder])).is_some() {}
        pairs.extend(folders.iter().map(|folder| (at.max(*folder), at.min(*folder))));
        if pairs.len() >= PAIRS_MAX {
            break;
        }
        folders.push(at);
    }
    pairs.sort_unstable();
    pairs
}

/// Adds warnings for overlapping paths in each ConfigMap, Secret, downward API and projected
/// volume.
pub(super) fn warnings(volumes: &At, warnings: &mut Vec<String>) {
    let mut text_bytes = 0;
    for volume in volumes.items() {
        let name = volume.text_of("name");
        let mut warn_overlaps = |files: Vec<VolumeFile>, source: &str| {
            let pairs =
                if text_bytes < TEXT_BYTES_MAX { overlapping_pairs(&files) } else { Vec::new() };
            for (file, other) in pairs {
                let warning = format!(
                    "volume \"{name}\" ({source}): overlapping paths: {} with {}",
                    files[file].describe(),
                    files[other].describe()
                );
                text_bytes += warning.len();
                warnings.push(warning);
                if text_bytes >= TEXT_BYTES_MAX {
                    break;
                }
            }
        };
        for (field, kind, named) in
            [("configMap", "ConfigMap", "name"), ("secret", "Secret", "secretName")]
        {
            let source = volume.at(field);
            let description = format!("{kind} \"{}\"", source.text_of(named));
            warn_overlaps(item_files(&source, ""), &description);
        }
        warn_overlaps(item_files(&volume.at("downwardAPI"), ""), "DownwardAPI");
        let sources = volume.at("projected.sources");
        warn_overlaps(
            sources.items().flat_map(|source| projected_files(&source)).collect(),
            "Projected",
        );
        if sources.items().any(|source| source.entries().next().is_none()) {
            warnings.push(format!("volume \"{name}\" (Projected) has no sources provided"));
        }
    }
}

fn item_files(source: &At, description: &str) -> Vec<VolumeFile> {
    let description = Rc::<str>::from(description);
    let files = source.at("items");
    files
        .items()
        .map(|item| VolumeFile::new(item.text_of("path"), Rc::clone(&description)))
        .collect()
}

/// Returns the files of one source of a projected volume.
fn projected_files(source: &At) -> Vec<VolumeFile> {
    for (field, kind) in [("configMap", "ConfigMap"), ("secret", "Secret")] {
        let inner = source.at(field);
        if inner.has("items") {
            return item_files(&inner, &format!("{kind} \"{}\"", inner.text_of("name")));
        }
    }
    if source.has("downwardAPI.items") {
        return item_files(&source.at("downwardAPI"), "DownwardAPI");
    }
    let token = source.at("serviceAccountToken");
    if token.is_set() {
        return vec![VolumeFile::new(token.text_of("path"), "ServiceAccountToken")];
    }
    let bundle = source.at("clusterTrustBundle");
    if bundle.is_set() {
        let name = if bundle.has("name") { "name" } else { "signerName" };
        let description = format!("ClusterTrustBundle \"{}\"", bundle.text_of(name));
        return vec![VolumeFile::new(bundle.text_of("path"), description)];
    }
    let certificate = source.at("podCertificate");
    [
        ("certificateChainPath", "PodCertificate chain"),
        ("keyPath", "PodCertificate key"),
        ("credentialBundlePath", "PodCertificate credential bundle"),
    ]
    .into_iter()
    .filter(|(field, _)| !certificate.at(field).is_empty())
    .map(|(field, description)| VolumeFile::new(certificate.text_of(field), description))
    .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn overlapping_file_paths_in_a_volume_cause_warnings() {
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
