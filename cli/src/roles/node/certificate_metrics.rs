//! The metrics of a node's client certificate.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use deploy::pki::Validity;
use seams::Seams;
use seams::metrics::{Counter, Labels, write_series, write_value};

/// Adds the certificate in `file` to the process's metrics, and returns the counter of failed renewals. Each scrape
/// reads the file, which renewals, rotations and the machine's master replace.
pub(super) fn publish(file: PathBuf, seams: &Seams) -> Counter {
    let failures: Counter = Counter::default();
    let (counted, clock) = (failures.clone(), seams.clock.clone());
    client::metrics::metrics().add("client certificate", move |out| {
        let name = "kubelet_certificate_manager_client_ttl_seconds";
        let help = "Time until the client certificate expires; 0 if it is unreadable.";
        write_value(out, name, help, seconds_left(&file, clock.wall()));
        let name = "kubelet_certificate_manager_client_expiration_renew_errors";
        let help = "Failed renewals of the client certificate.";
        write_series(out, name, help, [(Labels::new(), counted.clone())]);
    });
    failures
}

fn seconds_left(file: &Path, now: SystemTime) -> f64 {
    match Validity::of(file).map(|validity| validity.until.duration_since(now)) {
        Ok(Ok(left)) => left.as_secs() as f64,
        Ok(Err(expired)) => -(expired.duration().as_secs() as f64),
        Err(_) => 0.0,
    }
}
