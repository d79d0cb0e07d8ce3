//! Image references, `[REGISTRY/]PATH[:TAG][@DIGEST]`, in the grammar of the distribution project.

use api::defaults::image::{is_component, is_digest, is_host_and_port, is_identifier, is_tag};

pub(crate) const DEFAULT_REGISTRY: &str = "docker.io";
/// The name of the default registry in docker configuration files.
pub(crate) const LEGACY_REGISTRY: &str = "index.docker.io";
/// The registry of images that are imported into nodes and cannot be pulled.
const LOCAL_REGISTRY: &str = "trireme.local";
const MAX_PATH_BYTES: usize = 255;

/// A syntax error in a reference.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReferenceError {
    #[error("invalid reference format")]
    Format,
    #[error("invalid reference format: repository name ({0}) must be lowercase")]
    Uppercase(String),
    #[error("repository name must not be more than {MAX_PATH_BYTES} characters")]
    TooLong,
    #[error("invalid repository name ({0}), cannot specify 64-byte hexadecimal strings")]
    Identifier(String),
    #[error("invalid checksum digest format")]
    Digest,
}

/// A valid reference, normalized: `nginx` is `docker.io/library/nginx:latest`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reference {
    /// Registry and path.
    pub(crate) repository: String,
    /// `@DIGEST` if there is a digest, else `:TAG`.
    version: String,
    /// The text as given, with `:latest` added if it has neither tag nor digest.
    pub(crate) with_default_tag: String,
}

impl Reference {
    pub(crate) fn parse(text: &str) -> Result<Self, ReferenceError> {
        if is_identifier(text) {
            return Err(ReferenceError::Identifier(text.into()));
        }
        let (registry, rest) = split_registry(text);
        let (rest, digest) = split_optional(rest, '@');
        let (path, tag) = split_optional(rest, ':');
        let path = match registry == DEFAULT_REGISTRY && !path.contains('/') {
            true => format!("library/{path}"),
            false => path.to_string(),
        };
        if path.chars().any(char::is_uppercase) {
            return Err(ReferenceError::Uppercase(path));
        }
        let is_valid = is_host_and_port(registry)
            && path.split('/').all(is_component)
            && tag.is_none_or(is_tag);
        if !is_valid {
            return Err(ReferenceError::Format);
        }
        if path.len() > MAX_PATH_BYTES {
            return Err(ReferenceError::TooLong);
        }
        let (version, added) = match (digest, tag) {
            (Some(digest), _) if !is_digest(digest) => return Err(ReferenceError::Digest),
            (Some(digest), _) => (format!("@{digest}"), ""),
            (None, Some(tag)) => (format!(":{tag}"), ""),
            (None, None) => (":latest".into(), ":latest"),
        };
        Ok(Self {
            repository: format!("{registry}/{path}"),
            version,
            with_default_tag: format!("{text}{added}"),
        })
    }

    /// The name under which runtimes list the image.
    pub(crate) fn normalized(&self) -> String {
        format!("{}{}", self.repository, self.version)
    }

    pub(crate) fn is_local_only(&self) -> bool {
        self.repository.split('/').next() == Some(LOCAL_REGISTRY)
    }
}

fn split_registry(text: &str) -> (&str, &str) {
    let is_registry = |first: &str| {
        first == "localhost" || first.contains(|c: char| c == '.' || c == ':' || c.is_uppercase())
    };
    match text.split_once('/') {
        Some((LEGACY_REGISTRY, rest)) => (DEFAULT_REGISTRY, rest),
        Some((first, rest)) if is_registry(first) => (first, rest),
        _ => (DEFAULT_REGISTRY, text),
    }
}

fn split_optional(text: &str, separator: char) -> (&str, Option<&str>) {
    let parts = text.split_once(separator);
    parts.map_or((text, None), |(head, tail)| (head, Some(tail)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_normalized() {
        let digest = format!("sha256:{}", "0f".repeat(32));
        let pinned = format!("a.example/x:v1@{digest}");
        let by_digest = format!("a.example/x@{digest}");
        for (text, normalized, with_default_tag) in [
            ("nginx", "docker.io/library/nginx:latest", "nginx:latest"),
            ("a/b__c:1.2", "docker.io/a/b__c:1.2", "a/b__c:1.2"),
            (
                "index.docker.io/x:1",
                "docker.io/library/x:1",
                "index.docker.io/x:1",
            ),
            ("localhost/x", "localhost/x:latest", "localhost/x:latest"),
            ("[::1]:5000/x", "[::1]:5000/x:latest", "[::1]:5000/x:latest"),
            (&pinned, &by_digest, &pinned),
        ] {
            let reference = Reference::parse(text).unwrap();
            assert_eq!(reference.normalized(), normalized);
            assert_eq!(reference.with_default_tag, with_default_tag);
        }
    }

    #[test]
    fn invalid_references_are_rejected() {
        let error = |text: &str| Reference::parse(text).unwrap_err();
        for text in ["", " x", "x\n", "x:", "x:-1", "a//b", "a___b", "a.b:port/x"] {
            assert_eq!(error(text), ReferenceError::Format, "{text:?}");
        }
        assert_eq!(
            error("Nginx"),
            ReferenceError::Uppercase("library/Nginx".into())
        );
        assert_eq!(error(&"x".repeat(248)), ReferenceError::TooLong);
        assert_eq!(error("x@sha256:0f"), ReferenceError::Digest);
        assert!(matches!(
            error(&"0f".repeat(32)),
            ReferenceError::Identifier(_)
        ));
    }

    #[test]
    fn only_the_local_registry_is_local() {
        let is_local = |text| Reference::parse(text).unwrap().is_local_only();
        assert!(is_local("trireme.local/pause:1"));
        assert!(!is_local("trireme.local.example/pause:1"));
        assert!(!is_local("a.example/trireme.local/pause:1"));
    }
}
