//! The fields of an AuthenticationConfiguration and upstream's validation of them.

use api::field::FieldError;
use api::tls::Authorities;
use api::url::Url;
use serde::Deserialize;

const AUTHENTICATORS_MAX: usize = 64;
const BOTH_SET: &str = "claim and expression can't both be set";
const NEITHER_SET: &str = "claim or expression is required";
const WITH_EXPRESSION: &str = "may not be specified when expression is set";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct File {
    pub(super) jwt: Vec<Authenticator>,
    pub(super) anonymous: Option<Anonymous>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Anonymous {
    pub(super) enabled: bool,
    pub(super) conditions: Vec<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Condition {
    pub(super) path: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Authenticator {
    pub(super) issuer: Issuer,
    pub(super) claim_validation_rules: Vec<ClaimRule>,
    pub(super) claim_mappings: Mappings,
    pub(super) user_validation_rules: Vec<UserRule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct UserRule {
    pub(super) expression: String,
    pub(super) message: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Issuer {
    pub(super) url: String,
    #[serde(rename = "discoveryURL")]
    pub(super) discovery_url: String,
    pub(super) certificate_authority: String,
    pub(super) audiences: Vec<String>,
    pub(super) audience_match_policy: String,
    pub(super) egress_selector_type: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ClaimRule {
    pub(super) claim: String,
    pub(super) required_value: String,
    pub(super) expression: String,
    pub(super) message: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Mappings {
    pub(super) username: Mapping,
    pub(super) groups: Mapping,
    pub(super) uid: UidMapping,
    pub(super) extra: Vec<Extra>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Extra {
    pub(super) key: String,
    pub(super) value_expression: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Mapping {
    pub(super) claim: String,
    pub(super) prefix: Option<String>,
    pub(super) expression: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct UidMapping {
    pub(super) claim: String,
    pub(super) expression: String,
}

impl File {
    pub(super) fn validate(&self, reserved_issuers: &[String]) -> Vec<FieldError> {
        if self.jwt.len() > AUTHENTICATORS_MAX {
            return vec![FieldError::too_many(
                "jwt",
                self.jwt.len(),
                AUTHENTICATORS_MAX,
            )];
        }
        let mut errors = Vec::new();
        for (at, jwt) in self.jwt.iter().enumerate() {
            let path = format!("jwt[{at}]");
            let earlier = Vec::from_iter(self.jwt[..at].iter().map(|one| &one.issuer));
            jwt.issuer.validate(
                &format!("{path}.issuer"),
                &earlier,
                reserved_issuers,
                &mut errors,
            );
            claim_rules(
                &format!("{path}.claimValidationRules"),
                &jwt.claim_validation_rules,
                &mut errors,
            );
            jwt.claim_mappings
                .validate(&format!("{path}.claimMappings"), &mut errors);
        }
        if let Some(anonymous) = &self.anonymous
            && !anonymous.enabled
            && !anonymous.conditions.is_empty()
        {
            let paths = Vec::from_iter(anonymous.conditions.iter().map(|one| one.path.clone()));
            let detail = "enabled should be set to true when conditions are defined";
            errors.push(FieldError::invalid(
                "anonymous.conditions",
                &paths[..],
                detail,
            ));
        }
        errors
    }
}

impl Issuer {
    pub(super) fn validate(
        &self,
        path: &str,
        earlier: &[&Self],
        reserved: &[String],
        errors: &mut Vec<FieldError>,
    ) {
        let (field, url) = (format!("{path}.url"), &*self.url);
        if reserved.contains(&self.url) {
            let detail = format!(
                "URL must not overlap with disallowed issuers: [{}]",
                reserved.join(" ")
            );
            errors.push(FieldError::invalid(&field, url, detail));
        }
        if earlier.iter().any(|other| other.url == url) {
            errors.push(FieldError::duplicate(&field, url));
        }
        match url {
            "" => errors.push(FieldError::required(field, "")),
            url => https_url(&field, url, errors),
        }
        let (field, discovery) = (format!("{path}.discoveryURL"), &*self.discovery_url);
        if !discovery.is_empty() {
            if discovery.trim_end_matches('/') == url.trim_end_matches('/') {
                errors.push(FieldError::invalid(
                    &field,
                    discovery,
                    "discoveryURL must be different from URL",
                ));
            }
            if earlier.iter().any(|other| other.discovery_url == discovery) {
                errors.push(FieldError::duplicate(&field, discovery));
            }
            https_url(&field, discovery, errors);
        }
        self.validate_audiences(path, errors);
        if !self.certificate_authority.is_empty()
            && let Err(why) = Authorities::from_pem(self.certificate_authority.as_bytes())
        {
            errors.push(FieldError::invalid(
                format!("{path}.certificateAuthority"),
                "<omitted>",
                why,
            ));
        }
        if !self.egress_selector_type.is_empty() {
            let detail = "egress selectors are not supported";
            errors.push(FieldError::forbidden(
                format!("{path}.egressSelectorType"),
                detail,
            ));
        }
    }

    fn validate_audiences(&self, path: &str, errors: &mut Vec<FieldError>) {
        let field = format!("{path}.audiences");
        for (at, audience) in self.audiences.iter().enumerate() {
            if audience.is_empty() {
                errors.push(FieldError::required(format!("{field}[{at}]"), ""));
            }
            if self.audiences[..at].contains(audience) {
                errors.push(FieldError::duplicate(format!("{field}[{at}]"), &**audience));
            }
        }
        let policy = &*self.audience_match_policy;
        let wrong =
            |detail| FieldError::invalid(format!("{path}.audienceMatchPolicy"), policy, detail);
        errors.extend(match (self.audiences.len(), policy) {
            (0, _) => Some(FieldError::required(
                &field,
                format!("at least one {field} is required"),
            )),
            (1, "") | (_, "MatchAny") => None,
            (1, _) => Some(wrong(
                "audienceMatchPolicy must be empty or MatchAny for single audience",
            )),
            _ => Some(wrong(
                "audienceMatchPolicy must be MatchAny for multiple audiences",
            )),
        });
    }
}

impl Mappings {
    fn validate(&self, path: &str, errors: &mut Vec<FieldError>) {
        if self.username.claim.is_empty() && self.username.expression.is_empty() {
            errors.push(FieldError::required(
                format!("{path}.username"),
                NEITHER_SET,
            ));
        }
        for (name, mapping) in [("username", &self.username), ("groups", &self.groups)] {
            let path = format!("{path}.{name}");
            match (&*mapping.claim, &*mapping.expression, &mapping.prefix) {
                (_, "", _) | ("", _, None) => {}
                ("", _, Some(prefix)) => {
                    errors.push(FieldError::invalid(
                        format!("{path}.prefix"),
                        &**prefix,
                        WITH_EXPRESSION,
                    ));
                }
                _ => errors.push(FieldError::invalid(&path, "", BOTH_SET)),
            }
            if !mapping.claim.is_empty()
                && mapping.expression.is_empty()
                && mapping.prefix.is_none()
            {
                let detail = "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
                errors.push(FieldError::required(format!("{path}.prefix"), detail));
            }
        }
        if !self.uid.claim.is_empty() && !self.uid.expression.is_empty() {
            errors.push(FieldError::invalid(format!("{path}.uid"), "", BOTH_SET));
        }
        for (at, extra) in self.extra.iter().enumerate() {
            let field = format!("{path}.extra[{at}].key");
            extra_key(&field, &extra.key, errors);
            if self.extra[..at].iter().any(|other| other.key == extra.key) {
                errors.push(FieldError::duplicate(field, &*extra.key));
            }
        }
    }
}

fn claim_rules(path: &str, rules: &[ClaimRule], errors: &mut Vec<FieldError>) {
    for (at, rule) in rules.iter().enumerate() {
        let path = format!("{path}[{at}]");
        if !rule.expression.is_empty() {
            if !rule.claim.is_empty() {
                errors.push(FieldError::invalid(path, &*rule.claim, BOTH_SET));
            } else if !rule.required_value.is_empty() {
                let field = format!("{path}.requiredValue");
                errors.push(FieldError::invalid(
                    field,
                    &*rule.required_value,
                    WITH_EXPRESSION,
                ));
            }
        } else if rule.claim.is_empty() {
            errors.push(FieldError::required(path, NEITHER_SET));
        } else {
            if !rule.message.is_empty() {
                let detail = "may not be specified when claim is set";
                errors.push(FieldError::invalid(
                    format!("{path}.message"),
                    &*rule.message,
                    detail,
                ));
            }
            if rules[..at].iter().any(|other| other.claim == rule.claim) {
                errors.push(FieldError::duplicate(format!("{path}.claim"), &*rule.claim));
            }
        }
    }
}

/// A key of `extra` is a lowercase path with a domain that is not Kubernetes' own.
fn extra_key(field: &str, key: &str, errors: &mut Vec<FieldError>) {
    let (domain, path) = key.split_once('/').unwrap_or_default();
    if key.is_empty() {
        return errors.push(FieldError::required(field, ""));
    }
    let mut invalid =
        |value: &str, detail: &str| errors.push(FieldError::invalid(field, value, detail));
    if domain.is_empty() || path.is_empty() {
        return invalid(
            key,
            r#"must be a domain-prefixed path (such as "acme.io/foo")"#,
        );
    }
    for problem in api::name::dns_1123_subdomain(domain) {
        invalid(domain, &problem);
    }
    if !path
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "/-._~%!$&'()*+,;=:".contains(c))
    {
        invalid(
            path,
            r"Invalid path (regex used for validation is '[A-Za-z0-9/\-._~%!$&'()*+,;=:]+')",
        );
    }
    if key != key.to_lowercase() {
        invalid(key, "must be lowercase");
    }
    let dotted = format!(".{domain}");
    if dotted.ends_with(".k8s.io") || dotted.ends_with(".kubernetes.io") {
        invalid(
            key,
            "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use",
        );
    }
}

fn https_url(field: &str, url: &str, errors: &mut Vec<FieldError>) {
    let parsed = match Url::parse(url) {
        Ok(parsed) => parsed,
        Err(error) => return errors.push(FieldError::invalid(field, url, error.to_string())),
    };
    for (is_wrong, detail) in [
        (parsed.scheme != "https", "URL scheme must be https"),
        (
            parsed.user.is_some(),
            "URL must not contain a username or password",
        ),
        (parsed.has_query(), "URL must not contain a query"),
        (
            !parsed.fragment.is_empty(),
            "URL must not contain a fragment",
        ),
    ] {
        if is_wrong {
            errors.push(FieldError::invalid(field, url, detail));
        }
    }
}
