//! Validates the settings of the built-in ingress controller.

use super::values::Ingress;
use super::{Problem, ServerConfig};

/// The ports that Traefik takes on the addresses of nodes.
const PORTS: [u16; 2] = [80, 443];

pub(super) fn problems(config: &ServerConfig) -> Vec<Problem> {
    let mut problems = Vec::new();
    let image = config.control_plane.ingress_image.as_deref();
    if let Some(image) = image.filter(|image| !is_image(image)) {
        problems.push(Problem {
            key: "ingress-image",
            message: format!("{image:?} is not an image reference such as example.com/traefik:v3"),
        });
    }
    let store = &config.store;
    let urls = store
        .listen_client_urls
        .iter()
        .chain(&store.listen_peer_urls);
    let mut ports = urls.chain([&config.api.listen_api_url]).map(|url| url.port);
    if config.control_plane.ingress == Ingress::Traefik
        && let Some(port) = ports.find(|port| PORTS.contains(port))
    {
        problems.push(Problem {
            key: "ingress",
            message: format!(
                "this master listens on port {port}, which Traefik would take over on a master that runs pods: \
                 give the master another port"
            ),
        });
    }
    problems
}

/// Catches slips. The runtime has the full grammar.
fn is_image(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-/:@[]".contains(c);
    !text.is_empty() && !text.contains("//") && text.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_images_are_rejected() {
        assert!(is_image("[fd00::1]:5000/mirror/traefik:v3.7@sha256:0a"));
        for image in ["", "traefik v3", "a\nb", "https://example.com/traefik"] {
            assert!(!is_image(image), "{image}");
        }
    }

    #[test]
    fn traefik_may_not_take_the_port_of_the_api() {
        let mut config = ServerConfig::default();
        config.api.listen_api_url = config.api.listen_api_url.with_port(443);
        assert!(problems(&config).is_empty());
        config.control_plane.ingress = Ingress::Traefik;
        assert_eq!(problems(&config)[0].key, "ingress");
    }
}
