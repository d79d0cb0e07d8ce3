//! A cache of forwarded responses, bounded in entries, size and age.

use std::num::NonZeroUsize;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use lru::LruCache;
use tokio::time::Instant;

use super::message::Answer;

/// Entries are kept in wire format, so the cache holds 8 MiB of responses at most.
const MAX_ENTRIES: NonZeroUsize = NonZeroUsize::new(4096).expect("not zero");
const MAX_RESPONSE_BYTES: usize = 2048;
const MAX_SECONDS: u32 = 30;

/// Everything that a forwarded response depends on. Names compare without regard to case.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Question {
    pub(super) name: Name,
    pub(super) kind: RecordType,
    pub(super) dnssec_ok: bool,
    pub(super) checking_disabled: bool,
}

struct Cached {
    bytes: Box<[u8]>,
    stored: Instant,
    seconds: u32,
}

pub(super) struct Cache(LruCache<Question, Cached>);

impl Cache {
    pub(super) fn new() -> Self {
        Self(LruCache::sparse(MAX_ENTRIES))
    }

    /// An answer that has not expired, with its TTLs reduced by its age.
    pub(super) fn get(&mut self, question: &Question, now: Instant) -> Option<Answer> {
        let cached = self.0.get_mut(question)?;
        let age = u32::try_from(now.duration_since(cached.stored).as_secs()).ok();
        let age = age.filter(|age| *age < cached.seconds)?;
        let mut answer = Answer::from(Message::from_vec(&cached.bytes).ok()?);
        let records = answer.records.iter_mut().chain(&mut answer.authorities);
        for record in records.chain(&mut answer.additionals) {
            record.ttl = record.ttl.saturating_sub(age);
        }
        Some(answer)
    }

    /// Stores data, and absences that come with an SOA record (RFC 2308); never failures.
    pub(super) fn put(&mut self, question: Question, response: &Message, now: Instant) {
        let negative_ttl = response.authorities.iter().find_map(|it| match &it.data {
            RData::SOA(soa) => Some(soa.minimum),
            _ => None,
        });
        let is_cacheable = match response.metadata.response_code {
            ResponseCode::NoError => !response.answers.is_empty() || negative_ttl.is_some(),
            ResponseCode::NXDomain => negative_ttl.is_some(),
            _ => false,
        };
        let ttls = response.all_sections().map(|record| record.ttl);
        let seconds = ttls.chain(negative_ttl).fold(MAX_SECONDS, u32::min);
        if is_cacheable
            && seconds > 0
            && let Ok(bytes) = response.to_vec()
            && bytes.len() <= MAX_RESPONSE_BYTES
        {
            let cached = Cached {
                bytes: bytes.into(),
                stored: now,
                seconds,
            };
            self.0.put(question, cached);
        }
    }
}
