//! Reads the state that a restore replaces, from this master's store or the archive. It needs neither a quorum nor the API.

use anyhow::{Context, Result};
use backups::access::Later;
use backups::archive::{Point, Request, Target, scratch};
use backups::rewind::{Kind, Present};
use client::dynamic::is_terminating;
use deploy::backup::Secret;
use raft_store::Store;
use raft_store::backup::{Source, saved};
use raft_store::pb::mvccpb::KeyValue;
use services::restore::Record;

use super::values::Values;
use crate::base::client::Client;
use crate::base::output::{complain, say};
use crate::base::this_master::ThisMaster;
use crate::commands::backup::input::{Input, Origin};
use crate::commands::backup::{archive, progress, save};

/// The default is that nothing is known.
#[derive(Default)]
pub(super) struct Observation {
    pub(super) present: Option<Present>,
    pub(super) credentials: Later,
    /// The peer URLs of the members that must follow.
    pub(super) missing_members: Vec<String>,
    /// Those that the end of an archive names.
    pub(super) former_peers: Vec<String>,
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

    /// A restore that cannot read what it replaces would undo every revocation, so it must be forced.
    pub(super) fn unless_forced(observed: Result<Self>, is_forced: bool) -> Result<Self> {
        if is_forced {
            return Ok(Self::or_unknown(observed));
        }
        observed.context(
            "nothing was changed, and only --force restores without knowing what was revoked since the backup: \
             cannot read this master's data",
        )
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

    /// The end of an archive, if that is later than the backup. The former members are not expected.
    pub(super) async fn of_archive(
        (target, secret): &(Target, Secret),
        backup: &Input,
        values: &Values,
    ) -> Result<Self> {
        let request = Request {
            point: Point::Latest,
            allows_unauthenticated: backup.allows_unauthenticated,
        };
        let (mut latest, _scratch) = archive::replay(target, request, secret).await?;
        let (header, then) = (latest.source.header(), backup.source.header());
        if header.revision <= then.revision {
            return Ok(Self::default());
        }
        let mut reading = Reading::of(&mut *latest.source, backup, values)?;
        if latest.users_revision <= then.revision {
            // The archive's users are not newer than the backup's.
            reading.credentials.users = backup.source.auth();
        }
        reading.present.has_diverged = header.cluster_id != then.cluster_id;
        let observed = reading.finish(header.cluster_id, header.revision, backup)?;
        say(&format!(
            "comparing it with the end of the archive, {}",
            latest.reached
        ));
        Ok(Self {
            missing_members: Vec::new(),
            former_peers: header.peer_urls,
            ..observed
        })
    }

    /// The data of this master, which may be stopped.
    pub(super) async fn take(master: &ThisMaster, backup: &Input, values: &Values) -> Result<Self> {
        let client = Client::new(&master.connection())?;
        let status = client.impatient()?.store.status().await.unwrap_or_default();
        let Some(header) = status.header else {
            let mut data = Input::of_data_dir(&master.config.store.data_dir, None)?;
            let header = data.source.header();
            let reading = Reading::of(&mut *data.source, backup, values)?;
            return reading.finish(header.cluster_id, header.revision, backup);
        };
        // Only a snapshot has the users' password hashes, and it needs no quorum.
        let scratch = scratch()?;
        let file = scratch.path().join("present");
        save::plain(&file, &client).await?;
        let (_, mut source) = saved::open(&*client.seams.disk, &file, &mut progress())?;
        let mut reading = Reading::of(&mut *source, backup, values)?;
        reading.credentials.is_current = status.leader != 0;
        reading.finish(header.cluster_id, source.header().revision, backup)
    }
}

#[derive(Default)]
struct Reading {
    present: Present,
    credentials: Later,
    /// The record of an earlier restore.
    earlier: Option<Result<Record>>,
}

impl Reading {
    fn of(source: &mut dyn Source, backup: &Input, values: &Values) -> Result<Self> {
        let (mut reading, backup_revision) = (Self::default(), backup.source.header().revision);
        reading.credentials.users = source.auth();
        while source.next_lease()?.is_some() {}
        while let Some(entry) = source.next_key()? {
            reading.add(&entry, backup_revision, values);
        }
        Ok(reading)
    }

    fn add(&mut self, entry: &KeyValue, backup_revision: i64, values: &Values) {
        let key = String::from_utf8_lossy(&entry.key);
        if key == Record::KEY {
            self.earlier = Some(Record::decode(entry));
        }
        let Some((kind, name)) = Kind::of(&key) else {
            return;
        };
        let object = values.object(kind, entry);
        self.present.add(&key, object.as_ref());
        if kind == Kind::Namespace
            && entry.create_revision <= backup_revision
            && !object.as_ref().is_some_and(is_terminating)
        {
            self.credentials.lasting_namespaces.insert(name.into());
        }
        if let Some(object) = &object {
            self.credentials.add(&key, object);
        }
    }

    fn finish(self, cluster_id: u64, revision: i64, backup: &Input) -> Result<Observation> {
        let Self {
            mut present,
            mut credentials,
            earlier,
        } = self;
        let then = backup.source.header();
        if revision < then.revision {
            complain("warning: this master's data is older than the backup");
            let mut unknown = Observation::default();
            unknown.credentials.users = credentials.users;
            return Ok(unknown);
        }
        // Without it, objects that an earlier restore revived would pass for real.
        let earlier = earlier.transpose()?;
        let is_later = earlier
            .as_ref()
            .is_some_and(|record| then.revision > record.revision);
        present.has_diverged |= then.cluster_id != cluster_id
            && (is_later || matches!(backup.origin, Origin::DataDir(_)));
        present.is_unconfirmed = earlier
            .as_ref()
            .is_some_and(|record| !record.is_confirmed || record.awaited_nodes.is_some());
        let earlier = earlier.unwrap_or_default();
        for key in &earlier.revived {
            present.forget(key);
            credentials.forget(key);
        }
        credentials.revision = Some(revision);
        // The record of a recovery has no revision.
        let is_rewound = present.has_diverged && is_later && earlier.revision > 0;
        credentials.rewound_to = is_rewound.then_some(earlier.revision);
        Ok(Observation {
            present: Some(present),
            credentials,
            missing_members: earlier.missing_members,
            former_peers: Vec::new(),
        })
    }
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
            ..Observation::default()
        };
        for (observed, count) in [(Ok(known), 2), (Err(anyhow::anyhow!("too slow")), 3)] {
            let mut observed = Observation::or_unknown(observed);
            observed.expect_members(&peers[..1], &peers);
            assert_eq!(observed.missing_members, peers[..count]);
        }
    }
}
