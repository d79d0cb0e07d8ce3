//! Client certificates: the handshake takes any, authentication verifies them request by request, so
//! that an expired one is an answer of 401 and not a broken connection.

use std::collections::HashMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use api::tls::Authorities;
use apiserver_protocol::user::User;
use arc_swap::ArcSwap;
use rustls_pki_types::{CertificateDer, UnixTime};
use seams::metrics::{Counter, Family, Histogram};
use seams::{Disk, Tasks, lock};
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;
use x509::Subject;
use x509_parser::prelude::X509Certificate;

use super::node_owner::Holder;
use super::previous_keys::Sightings;
use super::{CREDENTIAL_ID, Found, Identity};

/// How long a certificate that was verified is believed without another look: verifying one costs more
/// than most requests.
const BELIEVED: Duration = Duration::from_secs(10);
/// The same for a node's, if it needs no intermediate. Otherwise every heartbeat would pay for a signature check.
const NODE_BELIEVED: Duration = Duration::from_secs(600);
/// Certificates that are believed at once; beyond, all are looked at anew.
const BELIEVED_MAX: usize = 65_536;
/// A rejected certificate is logged once in this interval, and at most this many are.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const LOGGED_MAX: usize = 64;

/// Authorities that certificates are verified against. They may be replaced at any time.
pub struct Trust {
    pub(super) authorities: ArcSwap<Authorities>,
    /// Notified after each replacement.
    pub(super) replaced: watch::Sender<()>,
    /// When each rejected certificate was logged, by its digest.
    logged: Mutex<HashMap<Digest, SystemTime>>,
    /// Who was verified, until when, by the digest of the certificate.
    believed: Mutex<HashMap<Digest, (SystemTime, Identity)>>,
    /// How long those will live that were verified.
    pub(super) lifetimes: Family<Histogram>,
    /// The verifications of certificates that are [overdue](is_overdue).
    pub(super) overdue: Counter,
    /// Clients of other authorities than the first.
    pub(super) previous: Sightings,
}

type Digest = [u8; 32];

/// Upstream's bounds, in seconds: from half an hour to a year.
const LIFETIMES: &[f64] = &[
    0.0,
    1800.0,
    3600.0,
    7200.0,
    21_600.0,
    43_200.0,
    86_400.0,
    172_800.0,
    345_600.0,
    604_800.0,
    2_592_000.0,
    7_776_000.0,
    15_552_000.0,
    31_104_000.0,
];

/// Whether a certificate should have been renewed: it has less than a week left, and less than the tenth at which a
/// kubelet renews at the latest. One that was issued for a week or less is meant to run out.
fn is_overdue(left: Duration, whole: Duration) -> bool {
    // Issuers backdate certificates by some minutes.
    const SHORT_LIVED: Duration = Duration::from_hours(8 * 24);
    whole > SHORT_LIVED && left < Duration::from_hours(7 * 24).min(whole / 10)
}

impl Trust {
    /// The authorities of a PEM file.
    ///
    /// # Errors
    ///
    /// If there is none, or one is malformed.
    pub fn new(pem: &[u8]) -> Result<Self, String> {
        Ok(Self {
            authorities: ArcSwap::from_pointee(Authorities::from_pem(pem)?),
            replaced: watch::Sender::default(),
            logged: Mutex::default(),
            believed: Mutex::default(),
            previous: Sightings::default(),
            overdue: Counter::default(),
            lifetimes: Family::new(
                "apiserver_client_certificate_expiration_seconds",
                "How long client certificates will live that were verified.",
                &[],
                LIFETIMES,
            ),
        })
    }

    /// From now on other authorities count.
    ///
    /// # Errors
    ///
    /// As [`Self::new`]; the old ones stay.
    pub fn replace(&self, pem: &[u8]) -> Result<(), String> {
        self.authorities
            .store(Arc::new(Authorities::from_pem(pem)?));
        self.believed().clear();
        self.replaced.send_replace(());
        Ok(())
    }

    /// The authorities that count now.
    pub fn authorities(&self) -> Vec<CertificateDer<'static>> {
        self.authorities.load().certificates().to_vec()
    }

    /// Reads the authorities again whenever their file changes, until the tasks end.
    pub fn watch(self: &Arc<Self>, path: PathBuf, disk: Arc<dyn Disk>, tasks: &Tasks) {
        let trust = self.clone();
        seams::follow_files(vec![path.clone()], disk, tasks, move |disk| {
            let pem = disk.read_text(&path).map_err(|error| error.to_string())?;
            trust.replace(pem.as_bytes())
        });
    }

    fn believed(&self) -> MutexGuard<'_, HashMap<Digest, (SystemTime, Identity)>> {
        lock(&self.believed)
    }

    /// Who was verified a moment ago.
    fn recall(&self, digest: &Digest, now: SystemTime) -> Option<Identity> {
        let believed = self.believed();
        let (until, identity) = believed.get(digest)?;
        // The lower bound holds if the clock steps back.
        (now < *until && *until <= now + NODE_BELIEVED).then(|| identity.clone())
    }

    /// Caches a result, unless the authorities were replaced during the verification.
    fn believe(
        &self,
        by: &Arc<Authorities>,
        digest: Digest,
        until: SystemTime,
        identity: &Identity,
    ) {
        let mut believed = self.believed();
        if !Arc::ptr_eq(by, &self.authorities.load()) {
            return;
        }
        if believed.len() >= BELIEVED_MAX {
            believed.clear();
        }
        believed.insert(digest, (until, identity.clone()));
    }

    fn should_log(&self, digest: Digest, now: SystemTime) -> bool {
        let mut logged = lock(&self.logged);
        logged.retain(|_, at| now < *at + LOG_INTERVAL);
        let is_due = logged.len() < LOGGED_MAX && !logged.contains_key(&digest);
        if is_due {
            logged.insert(digest, now);
        }
        is_due
    }

    /// Whether the certificate names an issuer other than the first of several authorities.
    fn is_previous(&self, certificate: &X509Certificate<'_>) -> bool {
        let authorities = self.authorities.load();
        let [first, _, ..] = authorities.certificates() else {
            return false;
        };
        let first = x509_parser::parse_x509_certificate(first);
        first.is_ok_and(|(_, first)| first.subject().as_raw() != certificate.issuer().as_raw())
    }

    /// Verifies a chain, the client's own certificate first, at a point in time.
    pub(super) fn verify(
        &self,
        chain: &[CertificateDer<'static>],
        now: SystemTime,
    ) -> Result<(), String> {
        let (leaf, intermediates) = chain.split_first().ok_or("no certificate")?;
        let since = now.duration_since(SystemTime::UNIX_EPOCH);
        let now = UnixTime::since_unix_epoch(since.unwrap_or(Duration::ZERO));
        let verified = self
            .authorities
            .load()
            .verify_client(leaf, intermediates, now);
        verified.map_err(|error| match error {
            rustls::Error::General(reason) => reason,
            error => error.to_string(),
        })
    }
}

/// Who a client certificate says that its owner is.
///
/// # Errors
///
/// If the chain is malformed or does not verify.
pub fn authenticate(trust: &Trust, chain: &[CertificateDer<'static>], now: SystemTime) -> Found {
    let Some(leaf) = chain.first() else {
        return Ok(None);
    };
    let digest: Digest = Sha256::digest(leaf).into();
    if let Some(identity) = trust.recall(&digest, now) {
        return Ok(Some(identity));
    }
    let (_, certificate) =
        x509_parser::parse_x509_certificate(leaf).map_err(|error| error.to_string())?;
    let authorities = trust.authorities.load_full();
    let serial = &certificate.tbs_certificate.serial;
    let warn = |error: &dyn Display, message: &str| {
        if trust.should_log(digest, now) {
            let subject = certificate.subject().to_string();
            let error = error.to_string();
            tracing::warn!(subject, %serial, error, "{message}");
        }
    };
    let reject = |error: &dyn Display| {
        warn(error, "rejected a client certificate");
        format!("verifying certificate SN={serial} failed: {error}")
    };
    trust.verify(chain, now).map_err(|error| reject(&error))?;
    let subject = Subject::of_certificate(leaf).map_err(|error| reject(&error))?;
    let user = subject.user().map_err(|error| reject(&error))?;
    let Some(x509::User { name, uid, groups }) = user else {
        return Ok(None);
    };
    // It may be a sign that a join token was misused; see SECURITY.md.
    if let Some(ambiguity) = subject.ambiguity() {
        warn(&ambiguity, "accepted an ambiguous client certificate");
    }
    // Nodes would crowd out everybody else.
    if api::user_name::node(&name).is_none() && trust.is_previous(&certificate) {
        trust.previous.record(format!("certificate of {name}"), now);
    }
    let mut user = User {
        name,
        uid: uid.unwrap_or_default(),
        groups,
        ..User::default()
    };
    // Earlier releases and kubeadm put it into an administrators' group, and a certificate cannot be revoked.
    if user.name == api::user_name::KUBELET_CLIENT {
        user.groups.clear();
    }
    let id = format!("X509SHA256={}", hex::encode(digest));
    user.extra.insert(CREDENTIAL_ID.to_string(), vec![id]);
    if user.node_name().is_some() {
        Holder::of_certificate(&certificate).add_to(&mut user);
    }
    let identity = Identity::of(user);
    let end = certificate.validity().not_after.timestamp();
    let end = SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(end).unwrap_or_default());
    let left = end.duration_since(now).unwrap_or_default();
    trust.lifetimes.of(&[]).observe(left.as_secs_f64());
    let validity = certificate.validity();
    let whole = validity
        .not_after
        .timestamp()
        .abs_diff(validity.not_before.timestamp());
    if is_overdue(left, Duration::from_secs(whole)) {
        trust.overdue.inc();
    }
    let lifetime = match (identity.user.node_name(), chain) {
        (Some(_), [_]) => NODE_BELIEVED,
        _ => BELIEVED,
    };
    trust.believe(&authorities, digest, end.min(now + lifetime), &identity);
    Ok(Some(identity))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_lived_certificate_can_be_overdue() {
        let is_overdue =
            |left, whole| is_overdue(Duration::from_hours(left), Duration::from_hours(whole));
        assert!(!is_overdue(8, 9) && !is_overdue(0, 9));
        assert!(!is_overdue(73, 720) && is_overdue(71, 720));
        assert!(!is_overdue(169, 8760) && is_overdue(167, 8760));
    }
}
