//! Scripts that load host firewalls.

/// The forward chain has the structure of firewalld's.
pub(crate) const NFTABLES: &str = "nft -f - <<END
table inet host {
    chain zone {
        tcp dport 22 accept
        tcp dport 8081 drop
        counter reject
    }
    chain zones {
        goto zone
    }
    chain forward {
        type filter hook forward priority 10
        jump zones
        reject
    }
    chain input {
        type filter hook input priority 10; policy drop
        iif lo accept
        meta l4proto 58 accept
    }
}
END";

/// The structure of firewalld 2.1, with `eth0` in another zone than the default one.
pub(crate) const FIREWALLD: &str = "nft -f - <<END
table inet firewalld {
    chain filter_FWD_policy_late {
    }
    chain filter_FWD_public_allow {
    }
    chain filter_FWD_public {
        jump filter_FWD_public_allow
    }
    chain filter_FORWARD {
        type filter hook forward priority 10
        ct state { established, related } accept
        iifname eth0 reject
        oifname eth0 jump filter_FWD_public
        # oifname eth0 jump filter_FWD_policy_late
        oifname eth0 reject
        jump filter_FWD_public
        reject
    }
}
END";
