//! The findings in the masters' shared records, read from the store if no master reports them.

use std::collections::BTreeMap;

use anyhow::Result;
use seams::{Finding, Weight};
use services::inspect;
use upgrader::Machine;

use crate::base::client::Client;
use crate::base::output::chain;
use crate::commands::survey::Survey;

/// The client's timeout bounds the wait.
pub(super) async fn ask(client: &Client, survey: &Survey) -> Vec<Finding> {
    read(client, survey).await.unwrap_or_else(|error| {
        let message = format!("cannot check the masters' records: {}", chain(&error));
        vec![Finding::new("unchecked", Weight::Warning, message)]
    })
}

async fn read(client: &Client, survey: &Survey) -> Result<Vec<Finding>> {
    let running = BTreeMap::from_iter(survey.members.iter().filter_map(|member| {
        let version = member.release.as_ref()?.version.as_deref()?;
        Some((
            Machine::Member(member.name.clone()),
            ::client::release::tag(version),
        ))
    }));
    let (store, members) = (&client.store, client.members().await?);
    let (restore, settings, releases) = tokio::try_join!(
        inspect::restore(store, &members, None),
        inspect::settings(store, &members),
        inspect::releases(store, &running),
    )?;
    Ok([restore, settings, releases].concat())
}
