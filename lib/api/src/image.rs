//! Image references, `[REGISTRY/]PATH[:TAG][@DIGEST]`, as the distribution project's `ParseNormalizedNamed` reads
//! them. Kubernetes and containerd both use that function. Defaulting and the node agent use this one.

use std::fmt;

/// The registry of names that have none.
pub const DEFAULT_REGISTRY: &str = "docker.io";
/// The name of the default registry in docker configuration files.
pub const LEGACY_REGISTRY: &str = "index.docker.io";
/// The registry of images that are imported into nodes and cannot be pulled.
const LOCAL_REGISTRY: &str = "trireme.local";
const DEFAULT_TAG: &str = "latest";
/// Names of 64 hexadecimal digits are image IDs.
const ID_DIGITS: usize = 64;
const DIGEST_DIGITS_MIN: usize = 32;
const PATH_BYTES_MAX: usize = 255;
const TAG_BYTES_MAX: usize = 128;

/// A valid reference, normalized: `nginx` is `docker.io/library/nginx:latest`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// Registry and path.
    pub repository: String,
    /// The text as given, with `:latest` added if it has neither tag nor digest.
    pub with_default_tag: String,
    tag: Option<String>,
    digest: Option<String>,
}

/// A syntax error in a reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReferenceError {
    /// It does not follow the grammar.
    Format,
    /// This path has capitals.
    UppercasePath(String),
    /// It would follow the grammar in lower case.
    Uppercase,
    /// The path has more than 255 bytes.
    TooLong,
    /// It is this image ID.
    Id(String),
    /// The digest has capitals.
    DigestFormat,
    /// The digest's length is not that of its algorithm.
    DigestLength,
    /// The digest's algorithm is not SHA-256, SHA-384 or SHA-512.
    DigestAlgorithm,
}

impl Reference {
    /// Parses and normalizes a reference.
    ///
    /// # Errors
    ///
    /// See [`ReferenceError`].
    pub fn parse(text: &str) -> Result<Self, ReferenceError> {
        if text.len() == ID_DIGITS && text.bytes().all(is_lower_hex) {
            return Err(ReferenceError::Id(text.into()));
        }
        let (registry, rest) = split_registry(text);
        let rest = match registry == DEFAULT_REGISTRY && !rest.contains('/') {
            true => format!("library/{rest}"),
            false => rest.to_string(),
        };
        let (before_colon, _) = split_optional(&rest, ':');
        if before_colon.to_lowercase() != before_colon {
            return Err(ReferenceError::UppercasePath(before_colon.into()));
        }
        let Some((path, tag, digest)) = split_valid(registry, &rest) else {
            return match split_valid(&registry.to_lowercase(), &rest.to_lowercase()) {
                Some(_) => Err(ReferenceError::Uppercase),
                None => Err(ReferenceError::Format),
            };
        };
        let repository = format!("{registry}/{path}");
        // A first part that is no host name, such as `a_b.example`, counts as part of the path.
        let length = match is_host_and_port(registry) {
            true => path.len(),
            false => repository.len(),
        };
        if length > PATH_BYTES_MAX {
            return Err(ReferenceError::TooLong);
        }
        digest.map(check_digest).transpose()?;
        let is_bare = tag.is_none() && digest.is_none();
        Ok(Self {
            repository,
            with_default_tag: match is_bare {
                true => format!("{text}:{DEFAULT_TAG}"),
                false => text.to_string(),
            },
            tag: tag.or(is_bare.then_some(DEFAULT_TAG)).map(String::from),
            digest: digest.map(String::from),
        })
    }

    /// The name under which runtimes list the image. A digest replaces the tag.
    pub fn normalized(&self) -> String {
        let repository = &self.repository;
        match &self.digest {
            Some(digest) => format!("{repository}@{digest}"),
            None => format!("{repository}:{}", self.tag.as_deref().unwrap_or_default()),
        }
    }

    /// Whether the tag is `latest`, written or implied. Such an image is always pulled by default.
    pub fn is_latest(&self) -> bool {
        self.tag.as_deref() == Some(DEFAULT_TAG)
    }

    /// Whether the image is imported into nodes, and cannot be pulled.
    pub fn is_local_only(&self) -> bool {
        self.repository.split('/').next() == Some(LOCAL_REGISTRY)
    }
}

impl std::error::Error for ReferenceError {}

impl fmt::Display for ReferenceError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Format => out.write_str("invalid reference format"),
            Self::UppercasePath(path) => write!(
                out,
                "invalid reference format: repository name ({path}) must be lowercase"
            ),
            Self::Uppercase => out.write_str("repository name must be lowercase"),
            Self::TooLong => write!(
                out,
                "repository name must not be more than {PATH_BYTES_MAX} characters"
            ),
            Self::Id(id) => write!(
                out,
                "invalid repository name ({id}), cannot specify 64-byte hexadecimal strings"
            ),
            Self::DigestFormat => out.write_str("invalid checksum digest format"),
            Self::DigestLength => out.write_str("invalid checksum digest length"),
            Self::DigestAlgorithm => out.write_str("unsupported digest algorithm"),
        }
    }
}

fn split_registry(text: &str) -> (&str, &str) {
    let is_registry = |first: &str| {
        first == "localhost" || first.contains(['.', ':']) || first.to_lowercase() != first
    };
    match text.split_once('/') {
        Some((LEGACY_REGISTRY, rest)) => (DEFAULT_REGISTRY, rest),
        Some((first, rest)) if is_registry(first) => (first, rest),
        _ => (DEFAULT_REGISTRY, text),
    }
}

/// Path, tag and digest, if they and the registry follow the grammar.
fn split_valid<'t>(
    registry: &str,
    rest: &'t str,
) -> Option<(&'t str, Option<&'t str>, Option<&'t str>)> {
    let (rest, digest) = split_optional(rest, '@');
    let (path, tag) = split_optional(rest, ':');
    let is_valid = (is_host_and_port(registry) || is_component(registry))
        && path.split('/').all(is_component)
        && tag.is_none_or(is_tag)
        && digest.is_none_or(is_digest);
    is_valid.then_some((path, tag, digest))
}

fn split_optional(text: &str, separator: char) -> (&str, Option<&str>) {
    let parts = text.split_once(separator);
    parts.map_or((text, None), |(head, tail)| (head, Some(tail)))
}

fn is_lower_hex(byte: u8) -> bool {
    byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte)
}

/// Whether this is a valid registry, `HOST[:PORT]`.
fn is_host_and_port(text: &str) -> bool {
    if let Some(rest) = text.strip_prefix('[') {
        let Some((address, port)) = rest.split_once(']') else {
            return false;
        };
        let is_address = |byte: u8| byte.is_ascii_hexdigit() || byte == b':';
        return !address.is_empty()
            && address.bytes().all(is_address)
            && (port.is_empty() || port.strip_prefix(':').is_some_and(is_number));
    }
    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, Some(port)),
        None => (text, None),
    };
    host.split('.').all(is_label) && port.is_none_or(is_number)
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_label(text: &str) -> bool {
    let is_inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    !text.is_empty() && text.bytes().all(is_inner) && !text.starts_with('-') && !text.ends_with('-')
}

/// Lower-case letters and digits, with single separators between: `.`, `_`, `__` or dashes.
fn is_component(text: &str) -> bool {
    let is_word = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_separator =
        |text: &str| matches!(text, "." | "_" | "__") || text.bytes().all(|byte| byte == b'-');
    let separators = text.split(|c: char| c.is_ascii() && is_word(c as u8));
    let ends_in_words =
        text.bytes().next().is_some_and(is_word) && text.bytes().next_back().is_some_and(is_word);
    ends_in_words && separators.filter(|part| !part.is_empty()).all(is_separator)
}

fn is_tag(text: &str) -> bool {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    text.len() <= TAG_BYTES_MAX
        && text.bytes().next().is_some_and(is_word)
        && text
            .bytes()
            .all(|byte| is_word(byte) || b".-".contains(&byte))
}

/// `ALGORITHM:HEX`, whatever the algorithm.
fn is_digest(text: &str) -> bool {
    let is_word = |word: &str| {
        word.starts_with(|first: char| first.is_ascii_alphabetic())
            && word.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    text.split_once(':').is_some_and(|(algorithm, hex)| {
        algorithm.split(['-', '_', '+', '.']).all(is_word)
            && hex.len() >= DIGEST_DIGITS_MIN
            && hex.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

fn check_digest(digest: &str) -> Result<(), ReferenceError> {
    let (algorithm, hex) = digest.split_once(':').unwrap_or_default();
    let digits = match algorithm {
        "sha256" => 64,
        "sha384" => 96,
        "sha512" => 128,
        _ if algorithm.to_lowercase() != algorithm => return Err(ReferenceError::DigestFormat),
        _ => return Err(ReferenceError::DigestAlgorithm),
    };
    if hex.len() != digits {
        return Err(ReferenceError::DigestLength);
    }
    match hex.bytes().all(is_lower_hex) {
        true => Ok(()),
        false => Err(ReferenceError::DigestFormat),
    }
}

#[cfg(test)]
mod tests {
    use super::ReferenceError::*;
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
            ("Registry/x:1", "Registry/x:1", "Registry/x:1"),
            ("a_b.example/x:1", "a_b.example/x:1", "a_b.example/x:1"),
            ("[::1]:5000/x", "[::1]:5000/x:latest", "[::1]:5000/x:latest"),
            (&pinned, &by_digest, &pinned),
        ] {
            let reference = Reference::parse(text).unwrap();
            assert_eq!(reference.normalized(), normalized);
            assert_eq!(reference.with_default_tag, with_default_tag);
        }
    }

    #[test]
    fn latest_is_implied_only_without_a_digest() {
        let digest = format!("sha256:{}", "0f".repeat(32));
        for (text, is_latest) in [
            ("nginx", true),
            ("nginx:latest", true),
            ("nginx:1.27", false),
            ("registry.example:5000/x", true),
            (&"a".repeat(247), true),
            (&format!("nginx@{digest}"), false),
            (&format!("nginx:latest@{digest}"), true),
        ] {
            let reference = Reference::parse(text).unwrap();
            assert_eq!(reference.is_latest(), is_latest, "{text}");
        }
    }

    #[test]
    fn invalid_references_are_rejected() {
        let error = |text: &str| Reference::parse(text).unwrap_err();
        let malformed = "|x y|x\n|x:|x:-1|-a|a//b|a___b|a..b|a.b:port/x|x@sha256:0f";
        for text in malformed.split('|') {
            assert_eq!(error(text), Format, "{text:?}");
        }
        let hex = "0f".repeat(32);
        for (text, wanted) in [
            ("Nginx".into(), UppercasePath("library/Nginx".into())),
            ("A_b/x".into(), Uppercase),
            ("x".repeat(248), TooLong),
            (format!("docker.io/{}", "x".repeat(248)), TooLong),
            (hex.clone(), Id(hex.clone())),
            (format!("x@md5:{hex}"), DigestAlgorithm),
            (format!("x@sha512:{hex}"), DigestLength),
            (format!("x@sha256:{}", hex.to_uppercase()), DigestFormat),
        ] {
            assert_eq!(error(&text), wanted, "{text}");
        }
    }

    #[test]
    fn only_the_local_registry_is_local() {
        let is_local = |text| Reference::parse(text).unwrap().is_local_only();
        assert!(is_local("trireme.local/pause:1"));
        assert!(!is_local("trireme.local.example/pause:1"));
        assert!(!is_local("a.example/trireme.local/pause:1"));
    }
}
