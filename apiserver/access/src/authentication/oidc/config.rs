//! The identity providers of an AuthenticationConfiguration.

use api::config::{ConfigError, validated};

use super::Expressions;
use super::file::{Authenticator, File, Issuer, Mapping};
use crate::authentication::Anonymous;
use crate::authentication::jwt::ALGORITHMS;

const API_VERSIONS: [&str; 3] = [
    "apiserver.config.k8s.io/v1",
    "apiserver.config.k8s.io/v1beta1",
    "apiserver.config.k8s.io/v1alpha1",
];

/// A claim and what its values are prefixed with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// Its name.
    pub claim: String,
    /// Before every value.
    pub prefix: String,
}

/// One provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The issuer's URL.
    pub issuer: String,
    /// Where its configuration is, if not where it usually is.
    pub discovery_url: Option<String>,
    /// Its authorities in PEM; empty means the machine's.
    pub ca: String,
    /// For whom tokens must be, any of them.
    pub audiences: Vec<String>,
    /// Algorithms of signatures.
    pub algorithms: Vec<String>,
    /// The user's name.
    pub username: Claim,
    /// Its groups.
    pub groups: Option<Claim>,
    /// Its UID.
    pub uid: Option<String>,
    /// Claims that must have a value.
    pub required: Vec<(String, String)>,
    /// Mappings and rules in CEL. A mapping here replaces the claim above.
    pub expressions: Expressions,
}

impl Config {
    /// Validates the issuer of a provider that comes from flags, as [`read`] validates those of a file.
    ///
    /// # Errors
    ///
    /// If its URL is not HTTPS or is reserved, or if its audience or its authorities are unusable.
    pub fn validate_issuer(&self, reserved_issuers: &[String]) -> Result<(), ConfigError> {
        let issuer = Issuer {
            url: self.issuer.clone(),
            certificate_authority: self.ca.clone(),
            audiences: self.audiences.clone(),
            ..Issuer::default()
        };
        let mut errors = Vec::new();
        issuer.validate("jwt[0].issuer", &[], reserved_issuers, &mut errors);
        validated(&errors)
    }
}

/// Reads an AuthenticationConfiguration: its providers, and where anonymous requests are allowed, if it says so.
/// No provider may have one of the `reserved_issuers`, which are those of service account tokens.
///
/// # Errors
///
/// If it is malformed or invalid.
pub fn read(
    text: &[u8],
    reserved_issuers: &[String],
) -> Result<(Vec<Config>, Option<Anonymous>), String> {
    let file = api::config::decode::<File>(text, "AuthenticationConfiguration", &API_VERSIONS);
    let file = file.map_err(|error| error.to_string())?;
    let mut errors = file.validate(reserved_issuers);
    let providers = file.jwt.into_iter().enumerate().map(|(at, jwt)| {
        let expressions = Expressions::compile(&jwt, &format!("jwt[{at}]"), &mut errors);
        provider(jwt, expressions)
    });
    let providers = providers.collect();
    validated(&errors).map_err(|error| error.to_string())?;
    let anonymous = file.anonymous.map(|anonymous| {
        let paths = Vec::from_iter(anonymous.conditions.into_iter().map(|one| one.path));
        match (anonymous.enabled, paths.is_empty()) {
            (true, true) => Anonymous::Everywhere,
            (true, false) => Anonymous::On(paths),
            (false, _) => Anonymous::Nowhere,
        }
    });
    Ok((providers, anonymous))
}

fn provider(jwt: Authenticator, expressions: Expressions) -> Config {
    let claim = |mapping: Mapping| Claim {
        claim: mapping.claim,
        prefix: mapping.prefix.unwrap_or_default(),
    };
    let (issuer, mappings) = (jwt.issuer, jwt.claim_mappings);
    let rules = jwt.claim_validation_rules.into_iter();
    Config {
        issuer: issuer.url,
        discovery_url: Some(issuer.discovery_url).filter(|url| !url.is_empty()),
        ca: issuer.certificate_authority,
        audiences: issuer.audiences,
        algorithms: ALGORITHMS.map(String::from).into(),
        username: claim(mappings.username),
        groups: Some(claim(mappings.groups)).filter(|groups| !groups.claim.is_empty()),
        uid: Some(mappings.uid.claim).filter(|claim| !claim.is_empty()),
        required: rules
            .filter(|rule| !rule.claim.is_empty())
            .map(|rule| (rule.claim, rule.required_value))
            .collect(),
        expressions,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
anonymous: {enabled: true, conditions: [{path: /livez}]}
jwt:
- &one
  issuer: {url: 'https://i', audiences: [a]}
  claimMappings: {username: {claim: sub, prefix: 'p:'}, uid: {claim: u}}
  claimValidationRules: [{claim: hd, requiredValue: x}]
";

    #[test]
    fn a_file_allows_every_algorithm() {
        let (providers, anonymous) = read(FILE.as_bytes(), &[]).unwrap();
        let want = Config {
            expressions: Expressions::default(),
            issuer: "https://i".into(),
            discovery_url: None,
            ca: String::new(),
            audiences: vec!["a".into()],
            algorithms: ALGORITHMS.map(String::from).into(),
            username: Claim {
                claim: "sub".into(),
                prefix: "p:".into(),
            },
            groups: None,
            uid: Some("u".into()),
            required: vec![("hd".into(), "x".into())],
        };
        assert_eq!(providers, [want]);
        assert_eq!(anonymous, Some(Anonymous::On(vec!["/livez".into()])));
    }

    #[test]
    fn mistakes_are_rejected_with_their_field() {
        for (from, to, want) in [
            ("kind: Authen", "kind: Author", "no kind"),
            (
                "claimValidationRules",
                "claimValidation",
                "unknown field \"jwt[0].claimValidation\"",
            ),
            (
                "[{path: /livez}]",
                "/livez",
                "anonymous.conditions: expected a list",
            ),
            (
                "Value: x",
                "Value: true",
                "requiredValue: expected a string",
            ),
            (
                "enabled: true",
                "enabled: false",
                "enabled should be set to true",
            ),
            ("https://i", "", "jwt[0].issuer.url: Required"),
            ("https://i", "http://i", "URL scheme must be https"),
            ("https://i", "https://u@i", "username or password"),
            ("https://i", "https://i?a", "must not contain a query"),
            ("https://i", "https://i#a", "must not contain a fragment"),
            ("https://i", "https://cluster", "disallowed issuers"),
            (
                "[a]",
                "[a], discoveryURL: 'https://i/'",
                "must be different from URL",
            ),
            ("[a]", "[]", "jwt[0].issuer.audiences: Required"),
            ("[a]", "[a, b]", "must be MatchAny for multiple audiences"),
            (
                "[a]",
                "[a, a], audienceMatchPolicy: MatchAny",
                "audiences[1]: Duplicate",
            ),
            (
                "[a]",
                "[a], audienceMatchPolicy: All",
                "must be empty or MatchAny",
            ),
            (
                "[a]",
                "[a], certificateAuthority: /ca.crt",
                "certificateAuthority: Invalid",
            ),
            (
                "[a]",
                "[a], egressSelectorType: cluster",
                "egressSelectorType: Forbidden",
            ),
            ("x}]\n", "x}]\n- *one\n", "jwt[1].issuer.url: Duplicate"),
            (
                "x}]",
                "x}, {claim: hd}]",
                "claimValidationRules[1].claim: Duplicate",
            ),
            (
                "x}]",
                "x, message: m}]",
                "may not be specified when claim is set",
            ),
            ("claim: hd, ", "", "claimValidationRules[0]: Required"),
            ("claim: sub, ", "", "claimMappings.username: Required"),
            (", prefix: 'p:'", "", "username.prefix: Required"),
            ("claim: u}", "claim: u, expression: e}", "can't both be set"),
            ("claim: u}", "expression: e}", "undeclared reference to 'e'"),
        ] {
            let text = FILE.replacen(from, to, 1);
            let error = read(text.as_bytes(), &["https://cluster".into()]).unwrap_err();
            assert!(error.contains(want), "{want}: {error}");
        }
    }
}
