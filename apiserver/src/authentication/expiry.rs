//! The end of a client certificate's validity, for connections that are authenticated only once.

use std::time::{Duration, SystemTime};

use rustls_pki_types::CertificateDer;
use seams::Clock;
use tokio::time::sleep;

use super::certificate::Trust;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the reason once the chain has expired or its CA is no longer trusted. Signatures are verified only when
/// the result may have changed, since a server has thousands of such connections.
pub(crate) async fn until_invalid(
    trust: Option<&Trust>,
    chain: &[CertificateDer<'static>],
    clock: &dyn Clock,
) -> String {
    let Some(trust) = trust else {
        return "no client CA is configured".into();
    };
    let expiry = chain.iter().filter_map(not_after).min();
    let mut verified_with = Vec::new();
    loop {
        sleep(clock.until_tick(POLL_INTERVAL)).await;
        let (authorities, now) = (trust.authorities(), clock.wall());
        if authorities != verified_with || expiry.is_none_or(|expiry| now >= expiry) {
            match trust.verify(chain, now) {
                Ok(()) => verified_with = authorities,
                Err(reason) => return reason,
            }
        }
    }
}

fn not_after(certificate: &CertificateDer<'_>) -> Option<SystemTime> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let seconds = u64::try_from(certificate.validity().not_after.timestamp()).ok()?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}
