//! The authorities in a master's `pki` directory, and their expiry.

use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use deploy::pki::Validity;
use deploy::pki::ledger::Ledger;
use jiff::Timestamp;
use seams::{Finding, Weight};

/// Time enough to plan a rotation; the alert `TriremeAuthorityExpiring` has the same.
const NOTICE: Duration = Duration::from_secs(90 * 86_400);

/// A certificate and whose it is.
pub(crate) struct Certificate {
    pub(crate) of: String,
    pub(crate) validity: Validity,
}

impl Certificate {
    pub(crate) fn until(&self) -> String {
        let until = Timestamp::try_from(self.validity.until);
        until.unwrap_or_default().to_string()
    }
}

/// None if the directory is not a master's. During a rotation all of a bundle are in use, so the first to expire counts.
pub(crate) fn read(pki: &Path) -> Result<Vec<Certificate>> {
    let ledger = Ledger::open(pki)?;
    let read = |name: &str| -> Result<Certificate> {
        let path = pki.join(format!("{name}.crt"));
        let unreadable = || format!("cannot read a certificate from {}", path.display());
        let pem = seams::read_text(&path).with_context(unreadable)?;
        let all = Validity::of_bundle(pem.as_bytes());
        let first = all.into_iter().min_by_key(|one| one.until);
        Ok(Certificate {
            of: format!("authority {name}"),
            validity: first.with_context(unreadable)?,
        })
    };
    ledger.authorities().into_iter().map(read).collect()
}

/// Those that expire soon. Authorities are not renewed automatically.
pub(crate) fn findings(authorities: &[Certificate], now: SystemTime) -> Vec<Finding> {
    let expiring = authorities.iter();
    let expiring = expiring.filter(|one| one.validity.until < now + NOTICE);
    let lines = expiring.map(|one| {
        let verb = if one.validity.until <= now {
            "expired"
        } else {
            "expires"
        };
        format!(
            "{} {verb} at {}: replace it with `trireme certs rotate` and `trireme certs retire`",
            one.of,
            one.until()
        )
    });
    Finding::each("authority-expiry", Weight::Warning, lines)
}
