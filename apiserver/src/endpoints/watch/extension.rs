//! The extensions that a JSON watch can request by a header. Each adds a field to events, and none changes an object.

use std::collections::VecDeque;
use std::sync::Arc;

use api::codec::Encoding;
use api::values::time::{Moment, Precision};
use apiserver_storage::collection::{Change, Collection};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue};

use crate::instance::Api;

const HISTORY_HEADER: &str = "trireme-history";

pub(super) enum Extension {
    /// The events of sampled writes have a `traceparent`.
    Traces,
    /// The watch sends only these changes, which the cache still held, each with the `time` of its arrival.
    History(VecDeque<Arc<Change>>),
}

impl Extension {
    pub(super) fn requested(
        headers: &HeaderMap,
        encoding: Encoding,
        collection: &Collection,
    ) -> Option<Self> {
        if encoding != Encoding::Json {
            None
        } else if headers.contains_key(HISTORY_HEADER) {
            Some(Self::History(collection.changes()))
        } else {
            headers
                .contains_key(spans::WATCH_HEADER)
                .then_some(Self::Traces)
        }
    }

    /// The event with its extra field, if it has one.
    pub(super) fn extend(&self, api: &Api, change: &Change, event: &[u8]) -> Option<Bytes> {
        let start = match self {
            Self::Traces => {
                let context = api.storage.cache.trace_of(change.revision)?;
                format!(r#"{{"traceparent":"{context}","#)
            }
            Self::History(_) => {
                let time = Moment::from(api.seams.clock.wall() - change.received_at.elapsed());
                format!(r#"{{"time":"{}","#, time.text(Precision::Micros))
            }
        };
        Some(
            [start.as_bytes(), event.strip_prefix(b"{")?]
                .concat()
                .into(),
        )
    }
}

/// Other servers ignore the request's header and start an ordinary watch.
pub(super) fn confirm_history(response: &mut HeaderMap) {
    response.insert(HISTORY_HEADER, HeaderValue::from_static("true"));
}
