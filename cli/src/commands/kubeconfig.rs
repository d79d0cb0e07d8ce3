//! `trireme kubeconfig`: credentials from a master's files. It contacts no server, so it works without a quorum.

use std::path::Path;
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use controllers::certificates::{Authority, ClientRequest};
use deploy::kubeconfig::{Credentials, Entry, KubeconfigError};
use deploy::pki::ledger::Ledger;
use deploy::pki::rotation::is_issued_by;
use deploy::pki::{Pair, Validity};
use deploy::{files, master};
use jiff::Timestamp;
use rcgen::{KeyPair, PublicKeyData};
use seams::{RealRng, Rng};

use crate::base::output::{complain, print_data, say};
use crate::base::this_master::ThisMaster;
use crate::cli::KubeconfigArguments;

/// Runs the command.
pub(crate) fn run(arguments: &KubeconfigArguments) -> Result<()> {
    let this = ThisMaster::open(&arguments.dir)?;
    if arguments.user.is_none() {
        // The master may have been off for months.
        Ledger::open(&this.dir.join("pki"))?.renew(SystemTime::now())?;
    }
    let mut entry = master::admin_entry(&this.dir)?;
    if let Some(user) = &arguments.user {
        entry.name = format!("{user}@{}", entry.name);
        entry.user = issue(&this, user, arguments)?;
    }
    if let Some(server) = &arguments.server {
        entry.server = server.to_string();
    }
    let admin = this.dir.join(master::KUBECONFIG);
    let path = match &arguments.output {
        Some(path) if path != Path::new("-") => {
            entry.merge_into(path)?;
            path
        }
        None if arguments.user.is_none() => {
            write_admin(&entry, &admin)?;
            &admin
        }
        _ => return print_data(entry.text().trim_end()),
    };
    say(&format!(
        "wrote the context {} for {} to {}",
        entry.name,
        entry.server,
        path.display()
    ));
    Ok(())
}

/// Keeps the other contexts of the file. A damaged one is replaced.
fn write_admin(entry: &Entry, path: &Path) -> Result<()> {
    match entry.merge_into(path) {
        Err(damaged @ KubeconfigError::Content { .. }) => {
            complain(&format!("warning: {damaged}; replacing it"));
            let written = files::replace(path, entry.text().as_bytes(), files::SECRET);
            written.with_context(|| format!("cannot write {}", path.display()))
        }
        merged => Ok(merged?),
    }
}

/// A new key, and its certificate from the API's authority.
fn issue(this: &ThisMaster, user: &str, arguments: &KubeconfigArguments) -> Result<Credentials> {
    let read = |path: &Path| {
        let pem = seams::read_text(path).map(String::into_bytes);
        pem.with_context(|| format!("cannot read {}", path.display()))
    };
    let ca = Pair::at(&this.dir.join("pki"), "api-ca");
    let unusable = || format!("cannot sign with {}", ca.cert.display());
    let authority =
        Authority::from_pem(&read(&ca.cert)?, &read(&ca.key)?).with_context(unusable)?;
    let key = KeyPair::generate()?;
    let serial = (u128::from(RealRng.next_u64()) << 64) | u128::from(RealRng.next_u64());
    let request = ClientRequest {
        user,
        groups: &arguments.groups,
        public_key: key.subject_public_key_info(),
        life: arguments.ttl.try_into()?,
        serial: serial.to_be_bytes(),
    };
    let certificate = authority.sign_client(request, Timestamp::now());
    let certificate = certificate.with_context(unusable)?.into_bytes();
    let trusted = this
        .config
        .api
        .api_client_ca_file
        .as_deref()
        .map(read)
        .transpose()?;
    ensure!(
        is_issued_by(&certificate, &trusted.unwrap_or_default()),
        "the API would reject the certificate: api-client-ca-file lacks the authority of {}",
        ca.key.display()
    );
    for validity in Validity::of_bundle(&certificate) {
        let until = Timestamp::try_from(validity.until)?;
        complain(&format!(
            "the certificate of {user} is valid until {until}, and cannot be revoked"
        ));
    }
    Ok(Credentials::Certificate(
        certificate,
        key.serialize_pem().into_bytes(),
    ))
}
