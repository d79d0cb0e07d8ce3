//! The log of a graceful stop.

use std::sync::{Arc, Mutex};

use futures::future::join_all;
use raft_store::member::Member;
use seams::lock;
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{Context, SubscriberExt};

use crate::support::{Cluster, eventually, get, put};

#[derive(Clone, Default)]
struct Events(Arc<Mutex<Vec<String>>>);

impl<S: Subscriber> Layer<S> for Events {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        lock(&self.0).push(event.metadata().name().to_owned());
    }
}

async fn load(member: Member) {
    loop {
        // Requests fail while members stop.
        let _ = tokio::join!(put(&member, "key", "value"), get(&member, "key"));
        tokio::task::yield_now().await;
    }
}

// The subscriber belongs to the runtime's only thread.
#[tokio::test]
async fn members_that_stop_under_load_log_no_error() {
    let errors = Events::default();
    let layer = errors.clone().with_filter(LevelFilter::ERROR);
    let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    let mut cluster = Cluster::start(3).await;
    // openraft logs an error for a membership change that meets a change of the leader.
    for (_, member) in cluster.running() {
        eventually("all members to publish their URLs", || async {
            let members = member.members(true).await.ok()?;
            members
                .iter()
                .all(|one| !one.client_ur_ls.is_empty())
                .then_some(())
        })
        .await;
    }
    lock(&errors.0).clear();
    let leader = cluster.leader().await;
    let clients = join_all(cluster.running().map(|(_, member)| load(member.clone())));
    let stops = async {
        for offset in 0..3 {
            cluster.stop((leader + offset) % 3).await;
        }
    };
    tokio::select! {
        _ = clients => unreachable!("the load never ends"),
        () = stops => assert_eq!(*lock(&errors.0), [""; 0]),
    }
}
