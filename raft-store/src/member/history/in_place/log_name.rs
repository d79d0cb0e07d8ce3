//! Keeps the name of the cluster's log of epochs through a restore in place. The backup may lack it or have another, and
//! the members that have not followed must find the new epoch.

use crate::backup::{Auth, Header, Lease, Result, Source};
use crate::member::history::target::LOG_NAME_KEY;
use crate::pb::mvccpb::KeyValue;

pub(super) struct WithLogName<'a> {
    source: &'a mut dyn Source,
    /// Until its key's turn.
    name: Option<String>,
    /// The source's key after that one, or its end.
    next: Option<Option<KeyValue>>,
}

impl<'a> WithLogName<'a> {
    pub(super) fn new(source: &'a mut dyn Source, name: Option<String>) -> Self {
        Self {
            source,
            name,
            next: None,
        }
    }
}

impl Source for WithLogName<'_> {
    fn header(&self) -> Header {
        self.source.header()
    }

    fn auth(&self) -> Option<Auth> {
        self.source.auth()
    }

    fn next_lease(&mut self) -> Result<Option<Lease>> {
        self.source.next_lease()
    }

    fn next_key(&mut self) -> Result<Option<KeyValue>> {
        if let Some(next) = self.next.take() {
            return Ok(next);
        }
        let next = self.source.next_key()?;
        let is_due = next.as_ref().is_none_or(|next| next.key >= LOG_NAME_KEY);
        let Some(name) = self.name.take_if(|_| is_due) else {
            return Ok(next);
        };
        if next.as_ref().is_none_or(|next| next.key != LOG_NAME_KEY) {
            self.next = Some(next);
        }
        let revision = self.header().revision;
        Ok(Some(KeyValue {
            key: LOG_NAME_KEY.into(),
            value: name.into(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            lease: 0,
        }))
    }
}
