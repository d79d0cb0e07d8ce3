//! Asks each member for its view of the [`topology`](crate::topology).

use futures::future::join_all;

use super::members;
use crate::base::client::Client;
use crate::base::output::{complain, printable};
use crate::topology::{Report, View};

/// `None` if no member reports a view, as with etcd.
pub(super) async fn ask(client: &Client, members: &[members::Report]) -> Option<Report> {
    let views = members.iter().map(async |member| {
        let has_leader = members::has_leader(member)?;
        let store = client.of_one(&member.endpoint).ok()?.store;
        let (topology, takeover) = tokio::join!(store.topology(), store.takeover_status());
        Some(View {
            topology: topology.ok()??,
            has_leader,
            takeover,
        })
    });
    Report::new(join_all(views).await.into_iter().flatten().collect())
}

/// Prints the warnings about the layout and the timeouts, after a change of the membership.
pub(crate) async fn warn(client: &Client) {
    let Ok(client) = client.impatient() else {
        return;
    };
    let members = members::ask(&client).await.unwrap_or_default();
    let report = ask(&client, &members.reports).await;
    for warning in report.iter().flat_map(Report::warnings) {
        complain(&format!("warning: {}", printable(&warning)));
    }
}
