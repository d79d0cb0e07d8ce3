//! The settings of the API's virtual IP address.

use std::net::IpAddr;

use super::declare::settings;
use super::{ApiConfig, Problem};

settings! {
    /// An address for the API that moves between the masters.
    pub struct VipConfig;

    section "Virtual IP" {
        /// For `trireme server`: the [virtual IP](virtual-ip.md) of the API, an unused address in the masters' subnet
        /// that one ready master holds.
        pub vip: Option<IpAddr>, change: HazardousOnceSet("kubeconfigs and join commands name the current address");
        /// The interface that gets `vip`.
        pub vip_interface: Option<String>, scope: Local, shown_default: "the one whose subnet contains it";
    },
}

impl VipConfig {
    pub(super) fn problems(&self, api: &ApiConfig) -> Vec<Problem> {
        let problem = |key, message: &str| {
            let message = message.to_string();
            vec![Problem { key, message }]
        };
        let Some(vip) = self.vip else {
            return match self.vip_interface {
                Some(_) => problem("vip-interface", "set vip too, or remove it"),
                None => Vec::new(),
            };
        };
        let is_unusable = match vip {
            IpAddr::V4(vip) => vip.is_broadcast(),
            IpAddr::V6(vip) => vip.is_unicast_link_local() || vip.to_ipv4_mapped().is_some(),
        };
        let mut advertised = api.advertise_api_urls.iter();
        let is_served = match api.listen_api_url.ip() {
            Some(listen) => listen.is_unspecified() && (listen.is_ipv6() || vip.is_ipv4()),
            None => false,
        };
        if is_unusable || vip.is_loopback() || vip.is_unspecified() || vip.is_multicast() {
            problem("vip", "must be a unicast address in the masters' subnet")
        } else if advertised.any(|url| url.ip() == Some(vip)) {
            problem("vip", "is this master's own address: choose an unused one")
        } else if !is_served {
            let message = "must have the host 0.0.0.0, or [::] for IPv6, to serve the vip";
            problem("listen-api-url", message)
        } else {
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_must_be_unused_unicast_and_served() {
        let rejected = |vip: &str, listen: &str| {
            let api = ApiConfig {
                listen_api_url: format!("https://{listen}:6443").parse().unwrap(),
                advertise_api_urls: vec!["https://192.0.2.1:6443".parse().unwrap()],
                ..ApiConfig::default()
            };
            let config = VipConfig {
                vip: vip.parse().ok(),
                vip_interface: Some("eth0".into()),
            };
            config.problems(&api).first().map(|problem| problem.key)
        };
        assert_eq!(rejected("192.0.2.9", "0.0.0.0"), None);
        assert_eq!(rejected("192.0.2.9", "[::]"), None);
        assert_eq!(rejected("fd00::9", "0.0.0.0"), Some("listen-api-url"));
        assert_eq!(rejected("192.0.2.9", "192.0.2.1"), Some("listen-api-url"));
        assert_eq!(rejected("", "0.0.0.0"), Some("vip-interface"));
        for vip in ["192.0.2.1", "127.0.0.2", "0.0.0.0", "224.0.0.1", "fe80::1"] {
            assert_eq!(rejected(vip, "[::]"), Some("vip"), "{vip}");
        }
    }
}
