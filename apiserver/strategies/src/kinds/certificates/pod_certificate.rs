//! Validates the certificate chain and the times that a signer puts into a PodCertificateRequest.

use api::structural::formats;
use api::values::time::{self, Precision};
use x509::{Certificate, pem};

use crate::validation::pod::projected::CERTIFICATE_SECONDS_MIN;
use crate::validation::{At, Errors};

const CHAIN_BYTES_MAX: usize = 100 * 1024;
const CLOCK_SKEW_SECONDS: i64 = 5 * 60;
/// The least distance of `beginRefreshAt` from either end of the validity.
const REFRESH_MARGIN_SECONDS: i64 = 10 * 60;

pub(super) fn validate(errors: &mut Errors, request: At<'_>, public_key: &[u8], now: &str) {
    let status = request.get("status");
    let chain = status.get("certificateChain");
    if chain.str().len() > CHAIN_BYTES_MAX {
        return errors.too_long(chain, CHAIN_BYTES_MAX);
    }
    let leaf = match parse_leaf(chain.str()) {
        Ok(leaf) => leaf,
        Err(detail) => return errors.invalid(chain, detail),
    };
    validate_names(errors, chain, &leaf);
    if leaf.public_key != public_key {
        let detail = "leaf certificate was not issued to the requested public key";
        return errors.invalid(chain, detail);
    }
    for field in ["notBefore", "notAfter"] {
        let detail = "must be present and consistent with the issued certificate";
        errors.need(status.get(field), detail);
    }
    let detail = "must be present and in the range [notbefore+10min, notafter-10min]";
    errors.need(status.get("beginRefreshAt"), detail);
    if errors.is_empty() {
        validate_times(errors, request, &leaf, seconds(now));
    }
}

/// The first certificate of a chain in which all are well-formed.
fn parse_leaf(chain: &str) -> Result<Certificate, &'static str> {
    let blocks = pem::blocks(chain.as_bytes());
    let Some((leaf, intermediates)) = blocks.split_first() else {
        return Err("issued certificate chain must contain at least one certificate");
    };
    if blocks.iter().any(|block| block.kind != pem::CERTIFICATE) {
        return Err("issued certificate chain must consist entirely of CERTIFICATE PEM blocks");
    }
    let parse = |block: &pem::Block, detail| Certificate::from_der(&block.bytes).or(Err(detail));
    let leaf = parse(leaf, "leaf certificate does not parse as valid X.509")?;
    for block in intermediates {
        parse(
            block,
            "intermediate certificate does not parse as valid X.509",
        )?;
    }
    Ok(leaf)
}

fn validate_names(errors: &mut Errors, chain: At<'_>, leaf: &Certificate) {
    let mut reject = |name: &str, detail| errors.invalid_value(chain, name, detail);
    for name in &leaf.dns_names {
        if name.is_empty() {
            reject(name, "leaf certificate should not contain empty DNSName");
        }
        if name.contains("..") {
            reject(name, "leaf certificate's DNSName should not contain '..'");
        }
        if name.starts_with('.') || name.ends_with('.') {
            reject(
                name,
                "leaf certificate's DNSName should not start or end with '.'",
            );
        }
    }
    for address in &leaf.email_addresses {
        if !formats::accepts("email", address) {
            reject(
                address,
                "leaf certificate should not contain invalid EmailAddress",
            );
        }
    }
}

fn validate_times(errors: &mut Errors, request: At<'_>, leaf: &Certificate, now: i64) {
    let status = request.get("status");
    let chain = status.get("certificateChain");
    let refresh = status.get("beginRefreshAt");
    let limit = request.path(&["spec", "maxExpirationSeconds"]).int();
    let start = leaf.not_before.as_second();
    let end = leaf.not_after.as_second();
    let lifetime_nanos = (end - start).saturating_mul(1_000_000_000);
    if seconds(status.get("notBefore").str()) != start {
        let detail = "must be set to the NotBefore time encoded in the leaf certificate";
        errors.invalid(status.get("notBefore"), detail);
    } else if (start - now).abs() >= CLOCK_SKEW_SECONDS {
        let detail = "must be set to within 5 minutes of kube-apiserver's current time";
        errors.invalid(status.get("notBefore"), detail);
    } else if seconds(status.get("notAfter").str()) != end {
        let detail = "must be set to the NotAfter time encoded in the leaf certificate";
        errors.invalid(status.get("notAfter"), detail);
    } else if end - start < CERTIFICATE_SECONDS_MIN {
        let detail = "leaf certificate lifetime must be >= 1 hour";
        errors.invalid_value(chain, lifetime_nanos, detail);
    } else if end - start > limit {
        let detail =
            format!("leaf certificate lifetime must be <= spec.maxExpirationSeconds ({limit})");
        errors.invalid_value(chain, lifetime_nanos, detail);
    } else if seconds(refresh.str()) < start + REFRESH_MARGIN_SECONDS {
        errors.invalid(
            refresh,
            "must be at least 10 minutes after status.notBefore",
        );
    } else if seconds(refresh.str()) > end - REFRESH_MARGIN_SECONDS {
        errors.invalid(
            refresh,
            "must be at least 10 minutes before status.notAfter",
        );
    }
}

/// Decoding has rejected malformed times.
fn seconds(text: &str) -> i64 {
    time::parse(text, Precision::Seconds).map_or(0, |moment| moment.seconds)
}
