//! Masters whose shared settings differ or hold up a retirement, whose API port is blocked or whose `vip-hook` fails, by
//! their reports in the store.

use api::values::ip::Cidr;
use controllers::node_ipam::ranges;
use deploy::keys::ring::Kind;
use services::settings::Board;

use crate::base::client::Client;
use crate::base::output::chain;

/// The `cluster-cidr` of the masters, if they report one and agree. [`ask`] reports failures.
pub(super) async fn pod_ranges(client: Option<&Client>) -> Option<Vec<Cidr>> {
    let board = Board::read(&client?.store, client?.members()).await.ok()?;
    let reported = board
        .reports
        .values()
        .filter_map(|report| report.settings.get("cluster-cidr"));
    let mut values = reported.map(|setting| &setting.value);
    let value = values
        .next()
        .filter(|first| values.all(|other| other == *first))?;
    Some(ranges::parse(value)).filter(|ranges| !ranges.is_empty())
}

/// The warnings. The client's timeout bounds the wait.
pub(super) async fn ask(client: &Client) -> Vec<String> {
    match warnings(client).await {
        Ok(lines) => lines,
        // A store that fails is reported with its members.
        Err(error) if error.is::<raft_store::Error>() => Vec::new(),
        Err(error) => vec![chain(&error)],
    }
}

async fn warnings(client: &Client) -> anyhow::Result<Vec<String>> {
    let board = Board::read(&client.store, client.members()).await?;
    // Only the masters of `init` and `join` report.
    if board.reports.is_empty() {
        return Ok(Vec::new());
    }
    let mut lines = board.warnings();
    let keys = services::keys::Board::read(&client.store, Kind::Authorities, client.members());
    lines.extend(keys.await?.stale_trust());
    match services::vip::warnings(&client.store, &board).await {
        Ok(found) => lines.extend(found),
        Err(error) => lines.push(chain(
            &error.context("cannot read the reports on the virtual IP"),
        )),
    }
    Ok(lines)
}
