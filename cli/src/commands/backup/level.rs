//! The format level of a backup, which selects its Kubernetes minor.
//!
//! A snapshot of kube-apiserver's etcd has no level, and kubeadm's configuration stands in for it. Where there is a
//! level, that ConfigMap is a leftover and is ignored.

use anyhow::{Result, ensure};
use api::minor::Minor;
use deploy::kubeadm::{KubeadmError, configured_minor};
use deploy::master::Shared;
use raft_store::backup::{Auth, BackupError, Header, Lease, Source};
use raft_store::pb::mvccpb::KeyValue;
use raft_store::release::{self, KEY, Subject};
use services::pod_security;

use super::input::{Mapped, failed_entry, new_entry};
use crate::base::output::complain;

/// A source with the level that its objects need. Reading it fails if this release does not serve them.
pub(crate) struct Leveled<'a> {
    source: &'a mut dyn Source,
    floor: Option<Minor>,
    configured: Result<Option<Minor>, KubeadmError>,
    /// Set once the source has reached the level's key.
    level: Option<u32>,
    /// Whether the cluster must go on confining tenants. Cleared at the key of the request.
    stays_confined: bool,
    /// What the source returned when it was the turn of an added entry.
    deferred: Option<Option<KeyValue>>,
}

impl<'a> Leveled<'a> {
    pub(crate) fn new(source: &'a mut dyn Source) -> Self {
        Self {
            source,
            floor: None,
            configured: Ok(None),
            level: None,
            stays_confined: false,
            deferred: None,
        }
    }

    /// For a source whose version is known. It may have the lower level of an earlier time under Trireme.
    pub(crate) fn at_least(mut self, minor: Minor) -> Self {
        self.floor = Some(minor);
        self
    }

    /// If the source is from before `finalize`, asks the masters to confine tenants again.
    pub(super) fn confining(mut self, stays_confined: bool) -> Self {
        self.stays_confined = stays_confined;
        self
    }

    /// The level, once the source was read.
    pub(super) fn level(&self) -> u32 {
        self.level.unwrap_or(release::OLDEST)
    }

    /// The minor, once the source was read.
    pub(super) fn minor(&self) -> Minor {
        Minor::of_level(self.level())
    }

    fn next_with_level(&mut self) -> Result<Option<KeyValue>, BackupError> {
        if let Some(deferred) = self.deferred.take() {
            return Ok(deferred);
        }
        let stored = match self.source.next_key()? {
            next if self.level.is_some() => return Ok(next),
            Some(entry) if entry.key < KEY => {
                if matches!(self.configured, Ok(None)) {
                    self.configured = configured_minor(&entry.key, &entry.value);
                }
                return Ok(Some(entry));
            }
            Some(entry) if entry.key == KEY => Some(entry),
            later => {
                self.deferred = Some(later);
                None
            }
        };
        let entry = self
            .entry(stored)
            .map_err(|error| failed_entry(KEY.as_bytes(), &error))?;
        Ok(entry.or_else(|| self.deferred.take().flatten()))
    }

    /// The entry with the level, in place of the source's own.
    fn entry(&mut self, stored: Option<KeyValue>) -> Result<Option<KeyValue>> {
        let own = stored
            .as_ref()
            .map(|entry| release::parse_level(&entry.value));
        let own = own.transpose()?;
        // Only `finalize` takes a cluster to the levels that enforce Pod Security, since it labels namespaces first.
        let floor = if own >= Some(release::CONFINED) {
            self.floor.map(Minor::level)
        } else {
            self.floor.map(Minor::first_level)
        };
        let needed = match own.max(floor) {
            None => std::mem::replace(&mut self.configured, Ok(None))?
                .filter(|minor| *minor > Minor::OLDEST)
                .map(Minor::first_level),
            known => known,
        };
        let level = *self.level.insert(needed.unwrap_or(release::OLDEST));
        release::check_readable(Subject::Backup, level)?;
        if needed == own {
            return Ok(stored);
        }
        let revision = self.source.header().revision;
        Ok(Some(new_entry(
            KEY.into(),
            level.to_string().into(),
            revision,
        )))
    }
}

impl Source for Leveled<'_> {
    fn header(&self) -> Header {
        self.source.header()
    }

    fn auth(&self) -> Option<Auth> {
        self.source.auth()
    }

    fn next_lease(&mut self) -> Result<Option<Lease>, BackupError> {
        self.source.next_lease()
    }

    fn next_key(&mut self) -> Result<Option<KeyValue>, BackupError> {
        let next = self.next_with_level()?;
        let key = next.as_ref().map(|entry| entry.key.clone());
        if key.as_ref().is_some_and(|key| *key < pod_security::KEY)
            || !std::mem::take(&mut self.stays_confined)
            || self.level() >= release::CONFINED
        {
            return Ok(next);
        }
        if key.is_none_or(|key| key != pod_security::KEY) {
            self.deferred = Some(next);
        }
        let (key, value) = (pod_security::KEY.into(), pod_security::RESTORED.into());
        Ok(Some(new_entry(key, value, self.source.header().revision)))
    }
}

/// The source of a store without a master, whose clients may be of any minor. Reading it fails at a newer level.
pub(super) fn of_store(source: &mut dyn Source) -> impl Source {
    Mapped::new(source, |entry| {
        // A member runs with a malformed level, so that it can be repaired.
        if entry.key == KEY
            && let Ok(level) = release::parse_level(&entry.value)
        {
            release::check_readable(Subject::Backup, level)?;
        }
        Ok(Some(entry))
    })
}

/// Restored data from before `finalize` is as an upgraded cluster's: the previous release must still read it.
pub(super) fn warn_if_unconfined(level: u32, shared: &Shared) {
    if level < release::CONFINED && !shared.settings.contains_key("pod-security") {
        complain(
            "warning: the data is from before `trireme upgrade finalize`. Until you run that, privileged pods and \
             new external IPs only get a warning",
        );
    }
}

/// Rejects a backup that a master with this `emulated-version` would stop at.
pub(super) fn check_pin(minor: Minor, newest: Minor) -> Result<()> {
    ensure!(
        minor <= newest,
        "the backup is of Kubernetes {minor}, and emulated-version is {newest}: remove that setting. Nothing was changed"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    struct Entries(std::vec::IntoIter<KeyValue>);

    impl Source for Entries {
        fn header(&self) -> Header {
            Header::default()
        }

        fn auth(&self) -> Option<Auth> {
            None
        }

        fn next_lease(&mut self) -> Result<Option<Lease>, BackupError> {
            Ok(None)
        }

        fn next_key(&mut self) -> Result<Option<KeyValue>, BackupError> {
            Ok(self.0.next())
        }
    }

    /// The values after kubeadm's configuration; `None` for a refusal.
    fn read(version: &str, later: &[(&str, &str)], floor: Option<Minor>) -> Option<String> {
        let data =
            json!({"data": {"ClusterConfiguration": format!("kubernetesVersion: {version}")}})
                .to_string();
        let first = [(
            "/registry/configmaps/kube-system/kubeadm-config",
            data.as_str(),
        )];
        let entries = first
            .iter()
            .chain(later)
            .map(|&(key, value)| new_entry(key.into(), value.into(), 1));
        let mut source = Entries(Vec::from_iter(entries).into_iter());
        let mut source = Leveled {
            floor,
            ..Leveled::new(&mut source)
        };
        assert_eq!(source.next_key().unwrap().unwrap().value, data);
        let mut values = String::new();
        while let Some(entry) = source.next_key().ok()? {
            values.push_str(str::from_utf8(&entry.value).unwrap());
        }
        Some(values)
    }

    #[test]
    fn a_source_gets_the_level_of_its_minor_or_is_refused() {
        let last = ("z", "z");
        for (version, later, floor, expected) in [
            ("v1.36.1", &[last][..], None, Some("z")),
            ("v1.37.1", &[last], None, Some("4z")),
            ("v1.37.1", &[], None, Some("4")),
            ("v1.38.0", &[last], None, None),
            ("v1.38.0", &[(KEY, "3"), last], None, Some("3z")),
            ("v1.36.1", &[(KEY, "7")], None, None),
            ("v1.36.1", &[(KEY, "5")], Some(Minor::V1_36), Some("5")),
            ("v1.37.1", &[(KEY, "5")], Some(Minor::V1_37), Some("6")),
            ("v1.36.1", &[(KEY, "x")], None, None),
            ("v1.37.1", &[], Some(Minor::V1_36), Some("3")),
            (
                "v1.37.1",
                &[(KEY, "3"), last],
                Some(Minor::V1_37),
                Some("4z"),
            ),
            ("v1.36.1", &[(KEY, "4")], Some(Minor::V1_36), Some("4")),
        ] {
            assert_eq!(
                read(version, later, floor).as_deref(),
                expected,
                "{version} {later:?}"
            );
        }
    }
}
