//! Makes the addresses of `kube-dns` local to the node. They stay at exit, and with them a rule
//! that drops "port unreachable", so that resolvers retry while the agent restarts.

use std::io;
use std::net::IpAddr;

use node_base::config::Config;
use node_base::context::Context;
use node_base::ports::Protocol;
use node_base::state_file::StateFile;
use seams::Tasks;
use tokio::sync::watch;

use super::PORT;
use crate::network::Family;
use crate::network::netlink::{self, LOOPBACK};
use crate::network::nft::{Field, Hook, Loaded, Object, Statement, Table};

const TABLE: Table = Table {
    family: None,
    name: "trireme-dns",
};

/// The addresses that are configured in the kernel.
#[derive(Default)]
pub(super) struct LocalAddresses {
    addresses: Vec<IpAddr>,
    rules: Option<Loaded>,
}

impl LocalAddresses {
    /// Takes over addresses that an earlier run may have left, so that they can be removed.
    pub(super) fn adopt(&mut self, addresses: &[IpAddr]) {
        self.addresses.extend(addresses);
    }

    /// Adds what is missing, and removes the addresses of earlier calls that are not `wanted`.
    pub(super) async fn ensure(&mut self, ctx: &Context, wanted: &[IpAddr]) -> io::Result<()> {
        let loaded = (TABLE.ensure(&ctx.tasks, &mut self.rules, rules(wanted))).await;
        // Also without rules: DNS still works, and a conflicting address must go.
        set_on_loopback(&self.addresses, wanted).await?;
        self.addresses = wanted.to_vec();
        loaded
    }
}

/// Undoes an earlier run, so that the addresses lead to the Service's endpoints.
pub(super) async fn release(ctx: Context, mut addresses: watch::Receiver<Vec<IpAddr>>) {
    let release = async {
        if TABLE.exists(&ctx.tasks).await? {
            let known = addresses.wait_for(|known| !known.is_empty()).await;
            let known = known.map(|known| known.clone()).map_err(io::Error::other)?;
            set_on_loopback(&known, &[]).await?;
        }
        TABLE.remove(&ctx.tasks).await
    };
    if let Err(error) = release.await {
        tracing::warn!(%error, "cannot release the cluster DNS address");
    }
}

/// Removes the addresses that a stopped agent has recorded, and their rules.
pub(crate) async fn remove(config: &Config, tasks: &Tasks) -> io::Result<()> {
    let file = StateFile::<Vec<IpAddr>>::new(config.run_dir.join(super::copy::ADDRESSES));
    if let Some(addresses) = tasks.blocking(move || file.read()).await? {
        set_on_loopback(&addresses, &[]).await?;
    }
    TABLE.remove(tasks).await
}

async fn set_on_loopback(previous: &[IpAddr], wanted: &[IpAddr]) -> io::Result<()> {
    netlink::connected(|handle| async move {
        let mut missing = wanted.to_vec();
        for (address, message) in netlink::addresses().await? {
            if message.header.index != LOOPBACK {
                continue;
            }
            missing.retain(|wanted| *wanted != address);
            if previous.contains(&address) && !wanted.contains(&address) {
                let request = handle.address().del(message);
                request.execute().await.map_err(netlink::error)?;
            }
        }
        for address in missing {
            netlink::add_address(&handle, LOOPBACK, address).await?;
        }
        Ok(())
    })
    .await
}

fn rules(addresses: &[IpAddr]) -> Vec<Object> {
    use Statement::{Is, NoTrack, Within};
    let (mut queries, mut responses) = (Vec::new(), Vec::new());
    for &address in addresses {
        let ip = Family::of(address);
        let rule = |field, rest: [Statement; 3]| {
            let mut rule = vec![Statement::family(ip), Within(field, vec![address.into()])];
            rule.extend(rest);
            rule
        };
        for protocol in [Protocol::Udp, Protocol::Tcp] {
            let untrack = |port| {
                [
                    Statement::protocol(protocol),
                    Is(port, PORT.into()),
                    NoTrack,
                ]
            };
            queries.push(rule(
                Field::Destination(ip),
                untrack(Field::DestinationPort),
            ));
            responses.push(rule(Field::Source(ip), untrack(Field::SourcePort)));
        }
        let (icmp, unreachable) = match ip {
            Family::V4 => (Is(Field::Protocol, 1), Is(Field::IcmpType, 3)),
            Family::V6 => (Is(Field::Protocol, 58), Is(Field::IcmpType, 1)),
        };
        responses.push(rule(
            Field::Source(ip),
            [icmp, unreachable, Statement::DROP],
        ));
    }
    vec![
        Hook::Prerouting.filter(-300, queries.clone()),
        Hook::Output.filter(-300, [queries, responses].concat()),
    ]
}
