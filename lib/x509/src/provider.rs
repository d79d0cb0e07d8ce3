//! The cryptography of every TLS connection.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};

/// ring, whatever else is linked into the program.
///
/// Key exchanges are listed cheapest first. The default order varies between releases of rustls, and P-384 doubles the
/// cost of a handshake.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but deny.toml allows no second provider"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        kx_groups: vec![X25519, SECP256R1, SECP384R1],
        ..rustls::crypto::ring::default_provider()
    })
}
