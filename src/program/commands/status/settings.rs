//! Masters whose shared settings differ, by their reports in the store.

use services::settings::Board;

use crate::base::client::Client;
use crate::base::output::chain;

/// The warnings. The client's timeout bounds the wait.
pub(super) async fn ask(client: &Client) -> Vec<String> {
    match Board::read(&client.store, client.members()).await {
        // Only the masters of `init` and `join` report.
        Ok(board) if board.reports.is_empty() => Vec::new(),
        Ok(board) => board.warnings(),
        // A store that fails is reported with its members.
        Err(error) if error.is::<raft_store::Error>() => Vec::new(),
        Err(error) => vec![chain(&error)],
    }
}
