//! Reverse tunnels, through which masters reach this node and its pods. [`Links`] chooses the master addresses.
//!
//! `link` keeps the tunnel to one address, [`Slack`] extends its timings in a large cluster unless there are `backends`,
//! and `guard` decides which targets are allowed. The crate `tunnel` has the protocol.

mod backends;
mod guard;
mod link;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use client::remote::Remote;
use node_base::context::Context;
use node_base::masters::Masters;
use node_base::pod_table::PodTable;
use seams::Duty;
use seams::metrics::{Gauge, write_value};
use tokio::sync::watch;
use tokio::time::Instant;
use tunnel::{Links, Slack};

use self::backends::Backends;

/// Like `client::metrics`, it belongs to the process.
static OPEN_TUNNELS: LazyLock<Gauge> = LazyLock::new(Gauge::default);

/// The state that all links share.
struct Shared {
    ctx: Context,
    remote: Remote,
    urls: watch::Receiver<Vec<String>>,
    pods: PodTable,
    started: Instant,
    links: Links,
    backends: Backends,
}

impl Shared {
    fn slack(&self) -> Slack {
        let addresses = self.urls.borrow().len();
        self.links.slack(self.remote.slack(), addresses)
    }
}

/// Keeps tunnels open until the agent stops, unless they are switched off. Returns their addresses.
pub(crate) fn start(
    ctx: &Context,
    masters: Masters,
    pods: PodTable,
) -> watch::Receiver<Vec<String>> {
    let backends = Backends::new(ctx);
    let links = Links::new(masters.remote.home(), backends.in_use());
    let open = links.subscribe();
    if ctx.config.tunnel {
        let shared = Shared {
            ctx: ctx.clone(),
            remote: masters.remote,
            urls: masters.urls,
            pods,
            started: Instant::now(),
            links,
            backends,
        };
        let shared = Arc::new(shared);
        let follow = async move {
            shared.backends.load().await;
            tokio::join!(shared.backends.persist(), follow_masters(shared.clone()));
        };
        let duty = Duty::new("tunnel-addresses", "follow the masters' addresses");
        ctx.keep(duty, |evidence| evidence.each_poll(follow));
    }
    open
}

pub(crate) fn write_metrics(page: &mut String) {
    let help = "Master addresses to which the node has a working tunnel.";
    write_value(
        page,
        "trireme_node_tunnels",
        help,
        OPEN_TUNNELS.get() as f64,
    );
}

async fn follow_masters(shared: Arc<Shared>) {
    let (mut urls, mut links) = (shared.urls.clone(), BTreeMap::new());
    loop {
        let wanted = urls.borrow_and_update().clone();
        links.retain(|url, _| wanted.contains(url));
        for url in wanted {
            links.entry(url.clone()).or_insert_with(|| {
                let (tasks, shared) = (shared.ctx.tasks.child(), shared.clone());
                let duty = Duty::new("tunnel", "open a tunnel").of(&url).optional();
                tasks.keep(duty, move |_, evidence| {
                    link::maintain(shared.clone(), url.clone(), evidence)
                });
                tasks.token().drop_guard()
            });
        }
        if urls.changed().await.is_err() {
            // The last addresses stay valid.
            std::future::pending::<()>().await;
        }
    }
}
