//! Checks of the PEM blocks in objects.

pub use x509::pem::{Block, blocks};

/// Why a certificate and a key cannot make a pair, as far as their PEM tells.
pub fn key_pair_complaint(certificate: &[u8], key: &[u8]) -> Option<String> {
    let kinds = |text: &[u8]| {
        let kinds = blocks(text).into_iter().map(|block| block.kind);
        kinds.collect::<Vec<String>>()
    };
    let found = kinds(certificate);
    if found.is_empty() {
        return Some("tls: failed to find any PEM data in certificate input".to_string());
    }
    if !found.iter().any(|kind| kind == "CERTIFICATE") {
        return Some(format!(
            "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping PEM \
             blocks of the following types: [{}]",
            found.join(" ")
        ));
    }
    let found = kinds(key);
    if found.is_empty() {
        return Some("tls: failed to find any PEM data in key input".to_string());
    }
    let is_key = |kind: &String| kind == "PRIVATE KEY" || kind.ends_with(" PRIVATE KEY");
    if found.iter().any(is_key) {
        return None;
    }
    if found == ["CERTIFICATE"] {
        return Some(
            "tls: found a certificate rather than a key in the PEM for the private key".to_string(),
        );
    }
    Some(format!(
        "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input after \
         skipping PEM blocks of the following types: [{}]",
        found.join(" ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_without_pem_are_told() {
        let none = key_pair_complaint(b"", b"").unwrap();
        assert_eq!(
            none,
            "tls: failed to find any PEM data in certificate input"
        );
        let certificate = b"-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n";
        let key = b"-----BEGIN RSA PRIVATE KEY-----\nAA==\n-----END RSA PRIVATE KEY-----\n";
        assert_eq!(key_pair_complaint(certificate, key), None);
        assert!(
            key_pair_complaint(certificate, certificate)
                .unwrap()
                .contains("rather than a key")
        );
    }
}
