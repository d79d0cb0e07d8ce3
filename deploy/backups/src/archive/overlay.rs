//! Changes on top of a backup, read together with it as one source. Keys are in memory, values in a file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use prost::Message;
use raft_store::backup::{Auth, BackupError, Header, Lease, Result, Source};
use raft_store::pb::mvccpb::KeyValue;

pub(super) struct Overlay {
    base: Box<dyn Source>,
    base_revision: i64,
    /// The next key of the base, if it has been read.
    peeked: Option<KeyValue>,
    header: Header,
    auth: Option<Auth>,
    /// By ID as an unsigned number, the order of a source.
    leases: BTreeMap<u64, Lease>,
    changes: BTreeMap<Vec<u8>, Change>,
    values: File,
    values_path: PathBuf,
    values_bytes: u64,
}

struct Change {
    /// The offset and length of the latest version in the file; none if the key is deleted.
    version: Option<(u64, usize)>,
    /// Whether the base has the key, so that its deletion must be remembered.
    is_in_base: bool,
}

impl Overlay {
    /// `values_path` is a file to create.
    pub(super) fn new(mut base: Box<dyn Source>, values_path: &Path) -> Result<Self> {
        let mut leases = BTreeMap::new();
        while let Some(lease) = base.next_lease()? {
            leases.insert(lease.id as u64, lease);
        }
        let header = base.header();
        Ok(Self {
            auth: base.auth(),
            base,
            base_revision: header.revision,
            peeked: None,
            header,
            leases,
            changes: BTreeMap::new(),
            values: File::create_new(values_path).map_err(failed("create", values_path))?,
            values_path: values_path.to_path_buf(),
            values_bytes: 0,
        })
    }

    pub(super) fn put(&mut self, kv: &KeyValue, lease: Option<Lease>) -> Result<()> {
        let bytes = kv.encode_to_vec();
        let written = self.values.write_all_at(&bytes, self.values_bytes);
        written.map_err(failed("write", &self.values_path))?;
        let change = self.changes.entry(kv.key.to_vec()).or_insert(Change {
            version: None,
            is_in_base: kv.create_revision <= self.base_revision,
        });
        change.version = Some((self.values_bytes, bytes.len()));
        self.values_bytes += bytes.len() as u64;
        self.leases
            .extend(lease.map(|lease| (lease.id as u64, lease)));
        Ok(())
    }

    pub(super) fn delete(&mut self, key: &[u8]) {
        let removed = self.changes.remove(key);
        if removed.is_none_or(|change| change.is_in_base) {
            let deleted = Change {
                version: None,
                is_in_base: true,
            };
            self.changes.insert(key.to_vec(), deleted);
        }
    }

    pub(super) fn set_roster(&mut self, auth: Option<Auth>, peer_urls: Vec<String>) {
        (self.auth, self.header.peer_urls) = (auth, peer_urls);
    }

    /// Sets the revision and time of the result.
    pub(super) fn advance(&mut self, revision: i64, time_millis: i64) {
        self.header.revision = revision;
        self.header.taken_at_ms = time_millis;
    }

    fn read(&self, (offset, length): (u64, usize)) -> io::Result<KeyValue> {
        let mut bytes = vec![0; length];
        self.values.read_exact_at(&mut bytes, offset)?;
        KeyValue::decode(bytes::Bytes::from(bytes)).map_err(io::Error::other)
    }
}

impl Source for Overlay {
    fn header(&self) -> Header {
        self.header.clone()
    }

    fn auth(&self) -> Option<Auth> {
        self.auth.clone()
    }

    fn next_lease(&mut self) -> Result<Option<Lease>> {
        Ok(self.leases.pop_first().map(|(_, lease)| lease))
    }

    fn next_key(&mut self) -> Result<Option<KeyValue>> {
        loop {
            if self.peeked.is_none() {
                self.peeked = self.base.next_key()?;
            }
            let Some(change) = self.changes.first_entry() else {
                return Ok(self.peeked.take());
            };
            if let Some(unchanged) = self.peeked.take_if(|kv| kv.key[..] < change.key()[..]) {
                return Ok(Some(unchanged));
            }
            self.peeked.take_if(|kv| kv.key[..] == change.key()[..]);
            if let Some(version) = change.remove().version {
                let kv = self.read(version);
                return kv.map(Some).map_err(failed("read", &self.values_path));
            }
        }
    }
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> BackupError {
    move |source| BackupError::Io {
        action,
        path: path.to_path_buf(),
        source,
    }
}
