//! Reads the state that a restore replaces, from this master's store or the archive. It needs neither a quorum nor the API.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use backups::archive::Point;
use backups::rewind::{Kind, Present};
use raft_store::Store;
use raft_store::backup::{Header, Source};
use raft_store::pb::etcdserverpb::RangeRequest;
use raft_store::pb::mvccpb::KeyValue;
use services::restore::Record;
use tokio::time::timeout;

use super::values::Values;
use crate::base::client::Client;
use crate::base::output::{complain, say};
use crate::base::this_master::ThisMaster;
use crate::commands::backup::archive;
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
    /// Prints a failure as a warning.
    pub(super) fn or_unknown(observed: Result<Self>) -> Self {
        observed.unwrap_or_else(|error| {
            complain(&format!(
                "warning: cannot compare the backup with the cluster: {error:#}"
            ));
            Self::default()
        })
    }

    /// Adds the present `members` to those that must follow. If the cluster was not observed, any of the `peers` that
    /// earlier restores named may still be missing.
    pub(super) fn expect_members(&mut self, members: &[String], peers: &[String]) {
        let missing = &mut self.missing_members;
        missing.extend_from_slice(members);
        if self.present.is_none() {
            missing.extend_from_slice(peers);
        }
        missing.sort();
        missing.dedup();
    }

    /// The end of the archive, if the backup is an earlier point in one. The former members are not expected.
    pub(super) async fn of_archive(backup: &Input, values: &Values) -> Result<Self> {
        let (Origin::Target { target, .. }, Some(secret)) = (&backup.origin, &backup.secret.read)
        else {
            return Ok(Self::default());
        };
        let (mut latest, _scratch) = archive::replay(target, Point::Latest, secret).await?;
        let mut reading = Reading::default();
        let header = read_all(&mut *latest.source, |entry| reading.add(entry, values))?;
        if header.revision == backup.source.header().revision {
            return Ok(Self::default());
        }
        reading.present.has_diverged = header.cluster_id != backup.source.header().cluster_id;
        let present = reading
            .finish(header.cluster_id, header.revision, backup)?
            .present;
        say(&format!(
            "comparing it with the end of the archive, {}",
            latest.reached
        ));
        Ok(Self {
            present,
            ..Self::default()
        })
    }

    /// The data of this master, which may be stopped.
    pub(super) async fn take(master: &ThisMaster, backup: &Input, values: &Values) -> Result<Self> {
        let mut reading = Reading::default();
        let mut visit = |entry: &KeyValue| reading.add(entry, values);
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
            None => {
                let mut data = Input::of_data_dir(&master.config.store.data_dir, None)?;
                let header = read_all(&mut *data.source, &mut visit)?;
                (header.cluster_id, header.revision)
            }
        };
        reading.finish(cluster_id, revision, backup)
    }
}

#[derive(Default)]
struct Reading {
    present: Present,
    /// The record of an earlier restore.
    earlier: Option<Result<Record>>,
}

impl Reading {
    fn add(&mut self, entry: &KeyValue, values: &Values) {
        let key = String::from_utf8_lossy(&entry.key);
        if let Some((kind, _)) = Kind::of(&key) {
            self.present.add(&key, values.object(kind, entry).as_ref());
        } else if key == Record::KEY {
            self.earlier = Some(Record::decode(entry));
        }
    }

    fn finish(self, cluster_id: u64, revision: i64, backup: &Input) -> Result<Observation> {
        let Self {
            mut present,
            earlier,
        } = self;
        let then = backup.source.header();
        ensure!(
            revision >= then.revision,
            "the data at hand is older than the backup"
        );
        // Without it, objects that an earlier restore revived would pass for real.
        let earlier = earlier.transpose()?;
        let is_later = earlier
            .as_ref()
            .is_some_and(|record| then.revision > record.revision);
        present.has_diverged |= then.cluster_id != cluster_id
            && (is_later || matches!(backup.origin, Origin::DataDir(_)));
        present.is_unconfirmed = earlier.as_ref().is_some_and(|record| !record.is_confirmed);
        let earlier = earlier.unwrap_or_default();
        earlier.revived.iter().for_each(|key| present.forget(key));
        Ok(Observation {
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

fn read_all(source: &mut dyn Source, mut visit: impl FnMut(&KeyValue)) -> Result<Header> {
    while source.next_lease()?.is_some() {}
    while let Some(entry) = source.next_key()? {
        visit(&entry);
    }
    Ok(source.header())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_members_are_expected_unless_they_are_known_to_have_left() {
        let peers = ["a", "b", "c"].map(String::from);
        let known = Observation {
            present: Some(Present::default()),
            missing_members: vec!["b".into()],
        };
        for (observed, count) in [(Ok(known), 2), (Err(anyhow::anyhow!("too slow")), 3)] {
            let mut observed = Observation::or_unknown(observed);
            observed.expect_members(&peers[..1], &peers);
            assert_eq!(observed.missing_members, peers[..count]);
        }
    }
}
