//! Links that work badly: an MTU black hole, and a low rate. Clients are not affected.

use std::io::Result;

use super::Network;

/// The nftables tables of the two faults.
const BLACK_HOLE: &str = "black_hole";
const SLOW_LINK: &str = "slow_link";
/// Less than the interfaces' MTU of 1500, and more than a heartbeat.
const PACKET_BYTES_MAX: usize = 1400;

impl Network {
    /// Silently drops the full-size packets from `senders` to `receivers`, as a wrong MTU does.
    pub(super) fn drop_large_packets(&self, senders: &[usize], receivers: &[usize]) -> Result<()> {
        let senders = self.address_set(senders);
        let rule = format!("ip saddr {senders} meta length > {PACKET_BYTES_MAX} drop");
        let mut receivers = receivers.iter();
        receivers.try_for_each(|host| self.add_rule(*host, BLACK_HOLE, "input", &rule))
    }

    /// Undoes [`Network::drop_large_packets`] for these receivers.
    pub(super) fn pass_large_packets(&self, receivers: &[usize]) -> Result<()> {
        self.delete_table(receivers, BLACK_HOLE)
    }

    /// Limits the rate at which each of `senders` sends to `receivers`.
    pub(super) fn limit_rate(
        &self,
        senders: &[usize],
        receivers: &[usize],
        kbit: u32,
    ) -> Result<()> {
        let receivers = self.address_set(receivers);
        // The class 1:1.
        let rule = format!("ip daddr {receivers} meta priority set 0x10001");
        for sender in senders {
            let host = self.host(*sender)?;
            let tc = |words: &str| host.run("tc", &Vec::from_iter(words.split(' ')));
            if !tc("qdisc show dev eth0")?.contains("htb") {
                // With segmentation offload, 64 KiB would pass as one packet.
                host.ip(&["link", "set", "eth0", "gso_max_segs", "1"])?;
                // Packets without a class are not limited.
                tc("qdisc add dev eth0 root handle 1: htb")?;
            }
            let class = format!("class replace dev eth0 parent 1: classid 1:1 htb rate {kbit}kbit");
            tc(&class)?;
            tc("qdisc replace dev eth0 parent 1:1 pfifo limit 20")?;
            self.add_rule(*sender, SLOW_LINK, "output", &rule)?;
        }
        Ok(())
    }

    /// Undoes [`Network::limit_rate`] for these senders.
    pub(super) fn restore_rate(&self, senders: &[usize]) -> Result<()> {
        self.delete_table(senders, SLOW_LINK)
    }

    fn address_set(&self, hosts: &[usize]) -> String {
        let addresses = Vec::from_iter(hosts.iter().map(|host| self.ip(*host).to_string()));
        format!("{{ {} }}", addresses.join(", "))
    }

    fn add_rule(&self, host: usize, table: &str, hook: &str, rule: &str) -> Result<()> {
        let chain = format!("chain {hook} {{ type filter hook {hook} priority 0; {rule}; }}");
        let table = format!("table inet {table} {{ {chain}; }}");
        self.host(host)?.run("nft", &[&table]).map(drop)
    }

    fn delete_table(&self, hosts: &[usize], table: &str) -> Result<()> {
        // The table is added first, since it may not exist.
        let deletion = format!("add table inet {table}; delete table inet {table}");
        for host in hosts {
            self.host(*host)?.run("nft", &[&deletion])?;
        }
        Ok(())
    }
}
