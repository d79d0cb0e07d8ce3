//! The settings that `trireme config` does not change, or changes only with `--force`.

use crate::master::shared::LOCAL_SETTINGS;

/// Why a setting cannot be changed on all masters, if it cannot.
pub fn refusal(key: &str) -> Option<&'static str> {
    Some(match key {
        _ if LOCAL_SETTINGS.contains(&key) => {
            "it belongs to one machine: edit that master's server.yaml and restart it"
        }
        "trusted-ca-file"
        | "peer-trusted-ca-file"
        | "api-client-ca-file"
        | "root-ca-file"
        | "cluster-signing-cert-file"
        | "cluster-signing-key-file"
        | "service-account-key-file"
        | "service-account-signing-key-file"
        | "service-account-private-key-file" => {
            "replace the cluster's CAs and keys with `trireme certs rotate`"
        }
        "encryption-provider-config" => {
            "a rollback could lose the key of stored Secrets: use `trireme secrets`, or edit the file on each master"
        }
        "backup-secret-file" => "replace the secret with `trireme backup secret --rotate`",
        "trial" | "insecure" => "it is fixed when the cluster is created",
        _ => return None,
    })
}

/// What a change from the value `current` breaks although the masters become ready.
pub fn hazard(key: &str, current: &str) -> Option<&'static str> {
    Some(match key {
        "service-cluster-ip-range" => "existing Services keep their addresses",
        "allocate-node-cidrs" | "node-cidr-mask-size-ipv4" | "node-cidr-mask-size-ipv6" => {
            "existing nodes keep their podCIDRs"
        }
        "service-account-issuer" | "api-audiences" => "the tokens of running pods may be rejected",
        "vip" if !current.is_empty() => "kubeconfigs and join commands name the current address",
        _ => return None,
    })
}
