//! Files of one volume that overwrite each other.

use std::rc::Rc;

use api::bounded::Bounded;

use super::COMPARED_MAX;
use crate::validation::At;

/// A file and what it comes from.
struct File {
    path: String,
    /// All files of a source share it: its name may be of any length.
    source: Rc<str>,
}

impl File {
    fn told(&self) -> String {
        match &*self.source {
            "" => format!("{:?}", self.path),
            source => format!("{:?} ({source})", self.path),
        }
    }
}

/// Warnings about a pod's volumes.
pub(super) fn overlaps(warnings: &mut Bounded<String>, volumes: At<'_>) {
    for volume in volumes.items() {
        let name = volume.get("name").str();
        for (source, field, what) in [
            ("configMap", "name", "ConfigMap"),
            ("secret", "secretName", "Secret"),
            ("downwardAPI", "", "DownwardAPI"),
        ] {
            let at = volume.get(source);
            if !at.has("items") {
                continue;
            }
            let told = match field {
                "" => what.to_string(),
                field => format!("{what} {:?}", at.get(field).str()),
            };
            tell(warnings, name, &told, &items(at, ""));
        }
        let mut files = Vec::new();
        for source in volume.path(&["projected", "sources"]).items() {
            if source.is_empty() {
                warnings.add(|| format!("volume {name:?} (Projected) has no sources provided"));
            }
            files.extend(projected(source));
        }
        tell(warnings, name, "Projected", &files);
    }
}

fn items(at: At<'_>, source: &str) -> Vec<File> {
    let (items, source) = (at.get("items").items(), Rc::<str>::from(source));
    items
        .map(|item| file(item.get("path").str(), source.clone()))
        .collect()
}

fn file(path: &str, source: impl Into<Rc<str>>) -> File {
    File {
        path: path.trim_end_matches('/').to_string(),
        source: source.into(),
    }
}

fn projected(source: At<'_>) -> Vec<File> {
    for (field, what) in [("configMap", "ConfigMap"), ("secret", "Secret")] {
        let at = source.get(field);
        if !at.get("items").is_empty() {
            return items(at, &format!("{what} {:?}", at.get("name").str()));
        }
    }
    if source.has("downwardAPI") {
        return items(source.get("downwardAPI"), "DownwardAPI");
    }
    let token = source.get("serviceAccountToken");
    if token.is_set() {
        return vec![file(token.get("path").str(), "ServiceAccountToken")];
    }
    let bundle = source.get("clusterTrustBundle");
    if bundle.is_set() {
        let named = if bundle.has("name") {
            "name"
        } else {
            "signerName"
        };
        let what = format!("ClusterTrustBundle {:?}", bundle.get(named).str());
        return vec![file(bundle.get("path").str(), what)];
    }
    let certificate = source.get("podCertificate");
    [
        ("certificateChainPath", "PodCertificate chain"),
        ("keyPath", "PodCertificate key"),
        ("credentialBundlePath", "PodCertificate credential bundle"),
    ]
    .into_iter()
    .filter(|(field, _)| !certificate.get(field).is_empty())
    .map(|(field, what)| file(certificate.get(field).str(), what))
    .collect()
}

fn tell(warnings: &mut Bounded<String>, volume: &str, what: &str, files: &[File]) {
    for (index, file) in files.iter().enumerate() {
        let others = files.iter().take(index.min(COMPARED_MAX));
        warnings.extend(others.filter(|other| overlap(file, other)).map(|other| {
            let (file, other) = (file.told(), other.told());
            format!("volume {volume:?} ({what}): overlapping paths: {file} with {other}")
        }));
    }
}

fn overlap(one: &File, other: &File) -> bool {
    let is_within = |path: &str, above: &str| {
        let rest = path.strip_prefix(above);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let (path, known) = (&one.path, &other.path);
    !path.is_empty() && !known.is_empty() && (is_within(known, path) || is_within(path, known))
}
