//! Tells a master that has exited from one that stalls: the kernel refuses connections to the peer port of the first,
//! and still accepts them for the second.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use client::election::Dead;
use deploy::config::values::Url;
use futures::future::join_all;
use raft_store::member::Member;
use seams::{Backoff, Duty, Net, Tasks};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The result matters only until the Leases of a silent master have expired.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(60));

/// The silent members whose processes have exited.
pub fn watch(member: &Member, tasks: &Tasks) -> Dead {
    let (sender, receiver) = watch::channel(BTreeSet::new());
    let member = member.clone();
    let duty = Duty::new("exited-masters", "notice masters that have exited").optional();
    tasks.keep(duty, move |_, evidence| {
        let (member, sender) = (member.clone(), sender.clone());
        let watching = async move {
            let mut silent = member.silent_watch();
            loop {
                let names = silent.borrow_and_update().clone();
                sender.send_modify(|exited| exited.retain(|name| names.contains(name)));
                tokio::select! {
                    () = publish(&member, &names, &sender), if !names.is_empty() => {}
                    changed = silent.wait_for(|now| *now != names) => if changed.is_err() { return },
                }
            }
        };
        evidence.each_poll(watching)
    });
    receiver
}

async fn publish(
    member: &Member,
    silent: &BTreeSet<String>,
    sender: &watch::Sender<BTreeSet<String>>,
) {
    let (mut backoff, net) = (BACKOFF, &*member.seams().net);
    loop {
        let mut peers = member.members(false).await.unwrap_or_default();
        peers.retain(|peer| silent.contains(&peer.name));
        let probes = peers.into_iter().map(|peer| async move {
            all_refuse(net, &peer.peer_ur_ls).await.then_some(peer.name)
        });
        sender.send_replace(join_all(probes).await.into_iter().flatten().collect());
        sleep(backoff.next_exact()).await;
    }
}

async fn all_refuse(net: &dyn Net, urls: &[String]) -> bool {
    for url in urls {
        let Ok(url) = url.parse::<Url>() else {
            return false;
        };
        match timeout(CONNECT_TIMEOUT, net.connect(&url.authority())).await {
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {}
            _ => return false,
        }
    }
    !urls.is_empty()
}
