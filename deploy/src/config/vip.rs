//! The settings of the API's virtual IP address.

use std::net::IpAddr;

use super::declare::settings;
use super::values::{Span, VipMode};
use super::{ApiConfig, Problem};

settings! {
    /// An address for the API that moves between the masters.
    pub struct VipConfig;

    section "Virtual IP" {
        /// For `trireme server`: the [virtual IP](../setup/virtual-ip.md) of the API, an unused address that leads to a
        /// ready master.
        pub vip: Option<IpAddr>, change: HazardousOnceSet("kubeconfigs and join commands name the current address");
        /// How traffic finds `vip`: `layer2` within the masters' subnet, [`anycast`](../setup/virtual-ip.md#anycast) or
        /// [`hook`](../setup/virtual-ip.md#a-hook).
        pub vip_mode: VipMode = "layer2", change: Hazardous("the virtual IP is unreachable unless the network is prepared for the new mode");
        /// In the mode `hook`, the absolute path of the program that moves `vip`.
        pub vip_hook: Option<String>, value_name: "PROGRAM";
        /// The time after which `vip-hook` is killed; from `1s` to `10m`.
        pub vip_hook_timeout: Span = "30s", unit: Millis(1000, "30s");
        /// In the mode `layer2`, the interface that gets `vip`.
        pub vip_interface: Option<String>, scope: Local, shown_default: "the one whose subnet contains it";
    },
}

impl VipConfig {
    /// The program to run. Other modes ignore it, so that the mode can change before it is unset.
    pub fn hook(&self) -> Option<&str> {
        self.vip_hook
            .as_deref()
            .filter(|_| self.vip_mode == VipMode::Hook)
    }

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
            problem(
                "vip",
                "must be a unicast address that other hosts can reach",
            )
        } else if advertised.any(|url| url.ip() == Some(vip)) {
            problem("vip", "is this master's own address: choose an unused one")
        } else if !is_served {
            let message = "must have the host 0.0.0.0, or [::] for IPv6, to serve the vip";
            problem("listen-api-url", message)
        } else if self.vip_mode == VipMode::Hook && self.vip_hook.is_none() {
            problem("vip-hook", "is required with vip-mode=hook")
        } else if self
            .vip_hook
            .as_ref()
            .is_some_and(|path| !path.starts_with('/'))
        {
            problem("vip-hook", "must be the absolute path of a program")
        } else if !(1..=600).contains(&self.vip_hook_timeout.0.as_secs()) {
            problem("vip-hook-timeout", "must be from 1s to 10m")
        } else {
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mode_hook_needs_an_absolute_path_and_a_timeout() {
        let api = ApiConfig {
            listen_api_url: "https://0.0.0.0:6443".parse().unwrap(),
            ..ApiConfig::default()
        };
        for (vip_mode, hook, timeout, rejected) in [
            (VipMode::Anycast, None, "30s", None),
            (VipMode::Hook, Some("/move"), "30s", None),
            (VipMode::Hook, None, "30s", Some("vip-hook")),
            (VipMode::Hook, Some("move"), "30s", Some("vip-hook")),
            (VipMode::Layer2, Some("/move"), "30s", None),
            (VipMode::Hook, Some("/move"), "1h", Some("vip-hook-timeout")),
        ] {
            let config = VipConfig {
                vip: "192.0.2.9".parse().ok(),
                vip_mode,
                vip_hook: hook.map(String::from),
                vip_hook_timeout: timeout.parse().unwrap(),
                vip_interface: None,
            };
            let found = config.problems(&api).first().map(|problem| problem.key);
            assert_eq!(found, rejected, "{config:?}");
        }
    }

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
                ..VipConfig::default()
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
