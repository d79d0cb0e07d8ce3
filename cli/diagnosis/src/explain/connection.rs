//! `trireme explain connection`: which NetworkPolicies decide a connection. It sends no traffic.
//!
//! `target` parses the arguments; `resolve` and `backends` turn them into the `facts`, which `reader`
//! completes. `decide` derives the result without IO, and `rules` describes each rule.

mod backends;
mod decide;
mod facts;
mod reader;
mod resolve;
mod rules;
mod target;
#[cfg(test)]
mod tests;

use anyhow::Result;

use reader::Reader;

pub use decide::Outcome;
pub use target::Query;

/// Only the two ends must be readable; other failures are reported with the result.
pub async fn explain(client: kube::Client, query: &Query) -> Result<Outcome> {
    super::within_deadline(async {
        let mut reader = Reader::new(client);
        let source = resolve::end(&mut reader, &query.from).await?;
        let destinations = resolve::destinations(&mut reader, &source, query).await?;
        let routes = facts::routes(&source, &destinations)?;
        Ok(decide::outcome(
            &query.to_string(),
            &reader.finish(routes).await?,
        ))
    })
    .await
}
