//! Reads the state that a restore in place replaces, from this master's store. It needs neither a quorum nor the API.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use backups::rewind::{Kind, Present};
use raft_store::Store;
use raft_store::backup::Header;
use raft_store::pb::etcdserverpb::RangeRequest;
use raft_store::pb::mvccpb::KeyValue;
use services::restore::Record;
use tokio::time::timeout;

use super::values::Values;
use crate::base::client::Client;
use crate::base::this_master::ThisMaster;
use crate::commands::backup::input::{Input, Origin};

const PAGE_SIZE: i64 = 500;
/// A restore is an emergency, and goes on without the comparison.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// The default is that nothing is known.
#[derive(Default)]
pub(super) struct Observation {
    pub(super) present: Option<Present>,
    /// The peer URLs of the members that must follow.
    pub(super) missing_members: Vec<String>,
}

impl Observation {
    pub(super) async fn take(master: &ThisMaster, backup: &Input, values: &Values) -> Result<Self> {
        let mut present = Present::default();
        let mut earlier = None;
        let mut visit = |entry: &KeyValue| {
            let key = String::from_utf8_lossy(&entry.key);
            if let Some((kind, _)) = Kind::of(&key) {
                present.add(&key, values.object(kind, entry).as_ref());
            } else if key == Record::KEY {
                earlier = Some(Record::decode(entry));
            }
        };
        let client = Client::new(&master.connection())?;
        let status = client.impatient()?.store.status().await;
        let (cluster_id, revision) = match status.ok().and_then(|status| status.header) {
            Some(header) => {
                let read = timeout(
                    READ_TIMEOUT,
                    read_running(&client, header.revision, &mut visit),
                )
                .await;
                read.context("the store is too slow")??;
                (header.cluster_id, header.revision)
            }
            None => read_stopped(master, &mut visit)
                .map(|header| (header.cluster_id, header.revision))?,
        };
        let then = backup.source.header();
        ensure!(
            revision >= then.revision,
            "this master's data is older than the backup"
        );
        // Without it, objects that an earlier restore revived would pass for real.
        let earlier = earlier.transpose()?;
        let is_later = earlier
            .as_ref()
            .is_some_and(|record| then.revision > record.revision);
        present.has_diverged = then.cluster_id != cluster_id
            && (is_later || matches!(backup.origin, Origin::DataDir(_)));
        let earlier = earlier.unwrap_or_default();
        earlier.revived.iter().for_each(|key| present.forget(key));
        Ok(Self {
            present: Some(present),
            missing_members: earlier.missing_members,
        })
    }
}

async fn read_running(
    client: &Client,
    revision: i64,
    mut visit: impl FnMut(&KeyValue),
) -> Result<()> {
    for prefix in Kind::PREFIXES
        .map(|(prefix, _)| prefix)
        .into_iter()
        .chain([Record::KEY])
    {
        let mut request = RangeRequest {
            key: prefix.into(),
            // The keys are UTF-8, which never has this byte.
            range_end: [prefix.as_bytes(), &[u8::MAX]].concat().into(),
            limit: PAGE_SIZE,
            revision,
            serializable: true,
            ..RangeRequest::default()
        };
        loop {
            let page = client.store.range(request.clone()).await?;
            page.kvs.iter().for_each(&mut visit);
            match page.kvs.last().filter(|_| page.more) {
                Some(last) => request.key = [&last.key[..], &[0]].concat().into(),
                None => break,
            }
        }
    }
    Ok(())
}

fn read_stopped(master: &ThisMaster, mut visit: impl FnMut(&KeyValue)) -> Result<Header> {
    let mut input = Input::of_data_dir(&master.config.store.data_dir, None)?;
    while input.source.next_lease()?.is_some() {}
    while let Some(entry) = input.source.next_key()? {
        visit(&entry);
    }
    Ok(input.source.header())
}
