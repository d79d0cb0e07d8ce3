//! The certificate authorities and the service account key of a master, and the certificates that depend on them.
//!
//! File names never change. A CA's `.crt` is the bundle of all trusted generations and its `.key` is the active one's,
//! so every intermediate state after a crash is valid.

use std::path::Path;

use super::keyring::{Held, KeyId, Material};
use super::ring::Ring;
use super::{KeyError, credentials, names, read, write};
use crate::config::ServerConfig;
use crate::pki::ledger::Ledger;
use crate::pki::{Pair, TokenAlgorithm, front_proxy, rotation};
use crate::{files, master};

/// The part with the certificate of the API's CA.
pub const API_CERTIFICATE: &str = "api-ca.crt";
/// The part with its key.
pub const API_KEY: &str = "api-ca.key";
/// The part with the certificate of the front proxy's CA.
pub const FRONT_PROXY_CERTIFICATE: &str = "front-proxy-ca.crt";
/// The part, and the file, with the service account key.
pub const SERVICE_ACCOUNT_KEY: &str = "service-accounts.key";

/// In the common name of a CA, between that of the first generation and the time of the rotation.
const GENERATION_MARK: char = '@';

/// Creates a generation. Its subjects differ from all earlier ones, so that an issuer's name identifies it.
///
/// # Errors
/// If a key cannot be created.
pub fn generate(now: i64, tokens: TokenAlgorithm) -> Result<Material, KeyError> {
    let mut parts = vec![(SERVICE_ACCOUNT_KEY.to_string(), tokens.generate()?)];
    for (name, common_name) in credentials::authorities() {
        let (certificate, key) = rotation::new_ca(&format!("{common_name}{GENERATION_MARK}{now}"))?;
        parts.extend([
            (format!("{name}.crt"), certificate),
            (format!("{name}.key"), key),
        ]);
    }
    Ok(parts.into())
}

/// Whether a master's files are known to hold only the authorities that the cluster began with.
pub(super) fn is_first_generation(pki: &Path) -> bool {
    let is_first = |der: Vec<u8>| {
        let subject = x509::Subject::of_certificate(&der);
        subject.is_ok_and(|subject| !subject.common_name().contains(GENERATION_MARK))
    };
    let bundle = read(&pki.join(API_CERTIFICATE)).ok().flatten();
    bundle.is_some_and(|bundle| x509::pem::certificates(&bundle).all(is_first))
}

/// The algorithm that signs tokens now. A rotation keeps it, since outside verifiers may accept no other.
pub(super) fn token_algorithm(pki: &Path) -> Result<TokenAlgorithm, KeyError> {
    let path = pki.join(SERVICE_ACCOUNT_KEY);
    let algorithm = read(&path)?.and_then(|pem| TokenAlgorithm::of(&pem));
    algorithm.ok_or_else(|| KeyError::Invalid(format!("{} has no signing key", path.display())))
}

/// The generation in a master's files.
///
/// # Errors
/// If one cannot be read.
pub fn import(pki: &Path) -> Result<Material, KeyError> {
    // Masters may each have their own front proxy until the first rotation.
    let pairs = credentials::authorities().filter(|(name, _)| *name != front_proxy::AUTHORITY);
    let pairs = pairs.flat_map(|(name, _)| [format!("{name}.crt"), format!("{name}.key")]);
    let parts = pairs.chain([SERVICE_ACCOUNT_KEY.to_string()]).map(|name| {
        let path = pki.join(&name);
        let missing = || KeyError::Invalid(format!("{} does not exist", path.display()));
        let text = read(&path)?.ok_or_else(missing)?;
        // Masters compare digests of these texts.
        Ok((name, super::as_written(&String::from_utf8_lossy(&text))))
    });
    Ok(parts.collect::<Result<Vec<_>, KeyError>>()?.into())
}

/// Why a master with these settings cannot take part: it would not use the files that [`install`] writes.
pub fn refusal(pki: &Path, config: &ServerConfig) -> Option<String> {
    let (store, api, controllers) = (
        &config.store,
        &config.api,
        &config.control_plane.controllers,
    );
    let signing_key = api.signing_key_file().cloned();
    let required = [
        ("cert-file", &store.cert_file, "store.crt"),
        ("trusted-ca-file", &store.trusted_ca_file, "ca.crt"),
        ("peer-cert-file", &store.peer_cert_file, "peer.crt"),
        (
            "peer-trusted-ca-file",
            &store.peer_trusted_ca_file,
            "peer-ca.crt",
        ),
        ("tls-cert-file", &api.tls_cert_file, "api.crt"),
        (
            "api-client-ca-file",
            &api.api_client_ca_file,
            API_CERTIFICATE,
        ),
        (
            "service-account-key-file",
            &signing_key,
            SERVICE_ACCOUNT_KEY,
        ),
    ];
    let optional = [
        (
            "kubelet-client-certificate",
            &api.kubelet_client_certificate,
            "kubelet-client.crt",
        ),
        ("root-ca-file", &controllers.root_ca_file, API_CERTIFICATE),
        (
            "cluster-signing-cert-file",
            &controllers.cluster_signing_cert_file,
            API_CERTIFICATE,
        ),
        (
            "cluster-signing-key-file",
            &controllers.cluster_signing_key_file,
            API_KEY,
        ),
        (
            "service-account-private-key-file",
            &controllers.service_account_private_key_file,
            SERVICE_ACCOUNT_KEY,
        ),
    ];
    let set = optional.into_iter().filter(|(_, value, _)| value.is_some());
    required
        .into_iter()
        .chain(set)
        .find_map(|(setting, value, file)| {
            let file = pki.join(file);
            let is_ours = value.as_deref().is_some_and(|value| names(value, &file));
            (!is_ours).then(|| format!("its {setting} is not {}", file.display()))
        })
}

/// One part of all trusted generations, concatenated: the active one first.
///
/// # Errors
/// If a generation is not held.
pub fn bundle(ring: &Ring, held: &Held, part: &str) -> Result<String, KeyError> {
    let mut bundle = String::new();
    for id in ring.ordered() {
        rotation::append(&mut bundle, held.get(id)?.part(part).unwrap_or_default());
    }
    Ok(bundle)
}

/// Brings the files of the master in `dir` to a ring. It is idempotent. Returns whether a file that servers read
/// has changed.
///
/// # Errors
/// If a generation is not held, or a file cannot be read or written.
pub fn install(dir: &Path, ring: &Ring, held: &Held) -> Result<bool, KeyError> {
    let pki = dir.join("pki");
    let generation = |id: &Option<KeyId>| match id {
        Some(id) => held.get(id),
        None => Err(KeyError::Invalid("the ring has no active authority".into())),
    };
    let (active, serving) = (generation(&ring.active)?, generation(&ring.serving)?);
    let has_front_proxy = read(&pki.join(FRONT_PROXY_CERTIFICATE))?.is_some();
    let mut changed = false;
    for (name, _) in credentials::authorities() {
        if has_front_proxy || name != front_proxy::AUTHORITY {
            changed |= install_ca(&pki, name, ring, held, active)?;
        }
    }
    let keys = bundle(ring, held, SERVICE_ACCOUNT_KEY)?;
    changed |= write(
        &pki.join(SERVICE_ACCOUNT_KEY),
        keys.as_bytes(),
        files::SECRET,
    )?;
    for (name, authority, request) in Ledger::open(&pki)?.requests() {
        let is_administrator = credentials::is_administrator(name);
        let issuer = if is_administrator { active } else { serving };
        let part = |extension| issuer.part(&format!("{authority}.{extension}"));
        if let Some(ca) = part("crt").zip(part("key")) {
            changed |= rotation::reissue(&Pair::at(&pki, name), request, ca)?;
        }
    }
    master::refresh_authorities(dir, bundle(ring, held, API_CERTIFICATE)?.as_bytes());
    Ok(changed)
}

/// The bundle is written first: it has the certificates of both the previous key and the next.
fn install_ca(
    pki: &Path,
    name: &str,
    ring: &Ring,
    held: &Held,
    active: &Material,
) -> Result<bool, KeyError> {
    let (pair, part) = (Pair::at(pki, name), format!("{name}.crt"));
    let mut trusted = bundle(ring, held, &part)?;
    // The first generation has no front proxy: this master's own counts as part of it.
    let lacks_it = |id| held.get(id).is_ok_and(|one| one.part(&part).is_none());
    if ring.keys.iter().any(lacks_it) {
        let own = read(&pair.cert)?.unwrap_or_default();
        rotation::append(&mut trusted, &String::from_utf8_lossy(&own));
    }
    let mut changed = write(&pair.cert, trusted.as_bytes(), files::PUBLIC)?;
    if let Some(key) = active.part(&format!("{name}.key")) {
        changed |= write(&pair.key, key.as_bytes(), files::SECRET)?;
    }
    Ok(changed)
}

#[cfg(test)]
mod tests;
