//! Path validation by Go's rules, for the certificates that webpki rejects on principle. Name constraints are not
//! evaluated: a path that has any is rejected.

use rustls::Error;
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_X509_EXT_NAME_CONSTRAINTS};
use x509_parser::x509::X509Version;

use super::signature::{ALGORITHMS, check_key_size, has_signed};

/// The bound on issuers tried for one leaf: the peer chooses the intermediates.
const ISSUERS_MAX: usize = 16;

/// The extended key usage that a path must allow.
#[derive(Clone, Copy)]
pub(super) enum Usage {
    Client,
    Server,
}

/// Verifies a leaf that webpki has rejected with `error`. The error stands unless the leaf is of a kind that webpki
/// never accepts.
pub(super) fn verify(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &[CertificateDer<'_>],
    usage: Usage,
    now: UnixTime,
    error: Error,
) -> Result<(), Error> {
    let is_root = roots.iter().any(|root| **root == **leaf);
    let leaf = parse(leaf)?;
    if !is_root && leaf.signature_algorithm.algorithm == OID_PKCS1_SHA1WITHRSA {
        return Err(rejected(&leaf, "is signed with SHA-1, which is insecure"));
    }
    if !is_root && leaf.version() == X509Version::V3 && !leaf.is_ca() {
        return Err(error);
    }
    let roots = roots.iter().map(|root| (parse(root), true));
    let intermediates = intermediates.iter().map(|one| (parse(one), false));
    let issuers = roots.chain(intermediates);
    let search = Search {
        issuers: issuers
            .filter_map(|(parsed, is_root)| Some((parsed.ok()?, is_root)))
            .collect(),
        usage,
        now: i64::try_from(now.as_secs()).unwrap_or(i64::MAX),
    };
    search.check(&leaf)?;
    match is_root {
        true => Ok(()),
        false => search.find_root(&leaf, 0, &mut { ISSUERS_MAX }),
    }
}

pub(super) fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(rustls::CertificateError::BadEncoding.into()),
    }
}

pub(super) fn rejected(certificate: &X509Certificate<'_>, reason: &str) -> Error {
    let subject = certificate.subject().to_string();
    Error::General(format!("the certificate {subject:?} {reason}"))
}

struct Search<'a> {
    /// Candidates, and whether each is a root.
    issuers: Vec<(X509Certificate<'a>, bool)>,
    usage: Usage,
    /// Seconds since the epoch.
    now: i64,
}

impl Search<'_> {
    /// Finds a path from `child` to a root. `depth` counts the intermediates so far.
    fn find_root(
        &self,
        child: &X509Certificate<'_>,
        depth: u32,
        budget: &mut usize,
    ) -> Result<(), Error> {
        let unknown = "is not trusted: x509: certificate signed by unknown authority";
        let mut result = Err(rejected(child, unknown));
        for (issuer, is_root) in &self.issuers {
            let is_same = issuer.tbs_certificate.as_ref() == child.tbs_certificate.as_ref();
            if issuer.subject().as_raw() != child.issuer().as_raw() || is_same || *budget == 0 {
                continue;
            }
            *budget -= 1;
            result = self.check_issuer(issuer, *is_root, child, depth);
            if result.is_ok() && !is_root {
                result = self.find_root(issuer, depth + 1, budget);
            }
            if result.is_ok() {
                break;
            }
        }
        result
    }

    fn check_issuer(
        &self,
        issuer: &X509Certificate<'_>,
        is_root: bool,
        child: &X509Certificate<'_>,
        depth: u32,
    ) -> Result<(), Error> {
        self.check(issuer)?;
        check_key_size(issuer)?;
        // Version 1 has no basic constraints, so it may sign only as a root.
        let mut may_sign = issuer.is_ca() || (is_root && issuer.version() == X509Version::V1);
        for extension in issuer.extensions() {
            if extension.oid == OID_X509_EXT_NAME_CONSTRAINTS {
                let reason = "has name constraints, which are supported only for version 3 leaves without CA:TRUE";
                return Err(rejected(issuer, reason));
            }
            may_sign &= match extension.parsed_extension() {
                ParsedExtension::KeyUsage(usage) => usage.key_cert_sign(),
                ParsedExtension::BasicConstraints(basic) => {
                    basic.path_len_constraint.is_none_or(|most| depth <= most)
                }
                _ => true,
            };
        }
        if !may_sign {
            return Err(rejected(
                issuer,
                "is not authorized to sign this certificate",
            ));
        }
        let (message, signature) = (child.tbs_certificate.as_ref(), &child.signature_value.data);
        match has_signed(issuer, ALGORITHMS.all, message, signature) {
            true => Ok(()),
            false => Err(rejected(
                child,
                "has a signature that is invalid or of an unsupported algorithm",
            )),
        }
    }

    /// The checks for every certificate of a path.
    fn check(&self, certificate: &X509Certificate<'_>) -> Result<(), Error> {
        let validity = certificate.validity();
        if !(validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&self.now) {
            return Err(rejected(certificate, "has expired or is not yet valid"));
        }
        for extension in certificate.extensions() {
            let reason = match (extension.parsed_extension(), self.usage) {
                (ParsedExtension::ExtendedKeyUsage(usage), Usage::Client)
                    if usage.any || usage.client_auth =>
                {
                    continue;
                }
                (ParsedExtension::ExtendedKeyUsage(usage), Usage::Server)
                    if usage.any || usage.server_auth =>
                {
                    continue;
                }
                (ParsedExtension::ExtendedKeyUsage(_), _) => "specifies an incompatible key usage",
                (ParsedExtension::ParseError { .. }, _) => "has a malformed extension",
                (
                    ParsedExtension::BasicConstraints(_)
                    | ParsedExtension::KeyUsage(_)
                    | ParsedExtension::NameConstraints(_)
                    | ParsedExtension::SubjectAlternativeName(_)
                    | ParsedExtension::CertificatePolicies(_),
                    _,
                ) => continue,
                _ if extension.critical => "has an unhandled critical extension",
                _ => continue,
            };
            return Err(rejected(certificate, reason));
        }
        Ok(())
    }
}
