//! The end of a client certificate's validity, for connections that are authenticated only once.

use std::time::{Duration, SystemTime};

use rustls_pki_types::CertificateDer;
use seams::Clock;
use tokio::time::timeout;

use super::certificate::{Trust, authenticate};

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The wall clock may step past the expiry.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Returns the reason once the chain has expired or its CA is no longer trusted. Signatures are verified only when
/// the result may have changed, since a server has thousands of such connections.
pub async fn until_invalid(
    trust: Option<&Trust>,
    chain: &[CertificateDer<'static>],
    clock: &dyn Clock,
) -> String {
    let Some(trust) = trust else {
        return "no client CA is configured".into();
    };
    let expiry = chain.iter().filter_map(not_after).min();
    let mut replaced = trust.replaced.subscribe();
    // They may have been replaced since the caller authenticated. Otherwise the result is cached.
    if !matches!(authenticate(trust, chain, clock.wall()), Ok(Some(_))) {
        replaced.mark_changed();
    }
    let remaining = || expiry?.duration_since(clock.wall()).ok();
    loop {
        let tick = clock.until_tick(PAUSE_MAX);
        let pause = remaining().unwrap_or_default().min(tick).max(PAUSE_MIN);
        let is_replaced = timeout(pause, replaced.changed()).await.is_ok();
        if (is_replaced || remaining().is_none())
            && let Err(reason) = trust.verify(chain, clock.wall())
        {
            return reason;
        }
    }
}

fn not_after(certificate: &CertificateDer<'_>) -> Option<SystemTime> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let seconds = u64::try_from(certificate.validity().not_after.timestamp()).ok()?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}
