//! A link with delay between two groups of a bed's hosts. The test itself reaches all hosts directly.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use hosts::Relay;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::support::sandbox::system;

/// Diverts the packets between the addresses `$1` and `$2` from the bridge to the relay. The hosts need no routes, so
/// it also applies to one that is booting.
const DIVERT: &str = r#"
sysctl --quiet net.ipv4.ip_forward=1 net.ipv4.conf.{all,site,wan0}.rp_filter=0
ip route add 10.0.0.0/24 dev wan0 table 77
ip rule add iif site table 77
read -r _ _ mac _ < <(ip -brief link show site)
nft -f - <<END
table bridge wan {
    chain prerouting {
        type filter hook prerouting priority filter
        ip saddr { $1 } ip daddr { $2 } meta pkttype set host ether daddr set $mac
        ip saddr { $2 } ip daddr { $1 } meta pkttype set host ether daddr set $mac
    }
}
END"#;

/// Relays packets until it is dropped. A bed has at most one.
pub(crate) struct SiteLink {
    is_cut: Arc<AtomicBool>,
    _stop: DropGuard,
}

impl SiteLink {
    /// Connects two groups of addresses.
    pub(crate) fn between(a: &[&str], b: &[&str], round_trip: Duration) -> SiteLink {
        assert!(hosts::bed::is_inside(), "this would reroute the machine");
        let relay = Relay::create("wan0", None).unwrap();
        system("bash", &["-ec", DIVERT, "bash", &a.join(","), &b.join(",")]);
        let is_cut = Arc::<AtomicBool>::default();
        let stop = CancellationToken::new();
        let link = SiteLink {
            is_cut: is_cut.clone(),
            _stop: stop.clone().drop_guard(),
        };
        thread::spawn(move || {
            let delay = |_: &mut [u8]| (!is_cut.load(Ordering::Relaxed)).then_some(round_trip / 2);
            relay.run(delay, &stop).unwrap();
        });
        link
    }

    /// Drops all packets, without an error for their senders.
    pub(crate) fn cut(&self) {
        self.is_cut.store(true, Ordering::Relaxed);
    }

    /// Undoes [`SiteLink::cut`].
    pub(crate) fn restore(&self) {
        self.is_cut.store(false, Ordering::Relaxed);
    }
}
