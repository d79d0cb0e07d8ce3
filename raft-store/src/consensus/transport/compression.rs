//! Compression of appends between regions: one deflate stream per connection, flushed after each append.
//!
//! Successive objects resemble each other, so a stream compresses much better than single entries do. For the same
//! reason the size of an append reveals whether an entry repeats earlier bytes (compare CRIME). Entries with secrets
//! therefore bypass the stream.

use std::io;

use bytes::Bytes;
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};
use http::{HeaderMap, HeaderValue};
use prost::Message;

use crate::consensus::types::COMMAND;
use crate::pb::etcdserverpb::{PutRequest, TxnRequest, request_op};
use crate::pb::log::{Command, command::Op};
use crate::pb::peer::{AppendRequest, CompressedAppend, Entry};

/// Headers of the upgrade. The leader sends both; a follower in another region repeats the first.
const COMPRESSION_HEADER: &str = "trireme-compression";
const REGION_HEADER: &str = "trireme-region";
const DEFLATE: HeaderValue = HeaderValue::from_static("deflate");

/// The fastest level that builds Huffman tables for its data.
const LEVEL: u32 = 2;

/// Parts of keys whose values are secret: Secrets under any `--etcd-prefix`, and the cluster's keys in rotation.
const SECRET_KEYS: [&[u8]; 2] = [b"/secrets/", b"/trireme/keys/"];
/// The prefix of values that the API server has encrypted. They do not compress.
const ENCRYPTED: &[u8] = b"k8s:enc:";

/// Offers compression in the upgrade request of a member with a region.
pub(in crate::consensus) fn offer(headers: &mut HeaderMap, region: Option<&str>) {
    if let Some(Ok(region)) = region.map(str::as_bytes).map(HeaderValue::from_bytes) {
        headers.insert(REGION_HEADER, region);
        accept(headers);
    }
}

/// Whether a member in `region` accepts the offer in an upgrade request.
pub(in crate::consensus) fn is_wanted(request: &HeaderMap, region: Option<&str>) -> bool {
    let regions = request.get(REGION_HEADER).zip(region);
    is_named(request) && regions.is_some_and(|(leader, own)| leader != own)
}

/// Accepts an offer in the response.
pub(in crate::consensus) fn accept(headers: &mut HeaderMap) {
    headers.insert(COMPRESSION_HEADER, DEFLATE);
}

/// Whether headers name this compression.
pub(in crate::consensus) fn is_named(headers: &HeaderMap) -> bool {
    headers.get(COMPRESSION_HEADER) == Some(&DEFLATE)
}

/// The leader's end of the stream.
pub(in crate::consensus) struct Deflater(Compress);

impl Deflater {
    pub(in crate::consensus) fn new() -> Self {
        Self(Compress::new(Compression::new(LEVEL), false))
    }

    pub(in crate::consensus) fn compress(
        &mut self,
        mut request: AppendRequest,
    ) -> io::Result<CompressedAppend> {
        let entries = (0..).zip(&mut request.entries);
        let secrets = entries.filter(|(_, entry)| is_secret(entry));
        let (secret_entries, secret_payloads) = secrets
            .map(|(at, entry)| (at, std::mem::take(&mut entry.payload)))
            .unzip();
        let encoded = request.encode_to_vec();
        let (mut rest, mut deflated) = (encoded.as_slice(), Vec::new());
        // The flush is complete once it leaves room in the output.
        while !rest.is_empty() || deflated.len() == deflated.capacity() {
            deflated.reserve(rest.len() / 4 + 256);
            let before = self.0.total_in();
            self.0
                .compress_vec(rest, &mut deflated, FlushCompress::Sync)?;
            rest = &rest[(self.0.total_in() - before) as usize..];
        }
        Ok(CompressedAppend {
            deflated: deflated.into(),
            inflated_length: encoded.len() as u64,
            secret_entries,
            secret_payloads,
        })
    }
}

/// The follower's end. It is unusable after an error.
pub(in crate::consensus) struct Inflater(Decompress);

impl Inflater {
    pub(in crate::consensus) fn new() -> Self {
        Self(Decompress::new(false))
    }

    /// Inflates at most `limit` bytes, whatever the peer has sent.
    pub(in crate::consensus) fn decompress(
        &mut self,
        append: CompressedAppend,
        limit: usize,
    ) -> io::Result<AppendRequest> {
        let length = usize::try_from(append.inflated_length).unwrap_or(usize::MAX);
        if length > limit {
            return Err(invalid(&format!("{length} bytes: the limit is {limit}")));
        }
        // The extra byte lets it consume the flush marker, and reveals excess data.
        let mut inflated = Vec::with_capacity(length + 1);
        let before = self.0.total_in();
        self.0
            .decompress_vec(&append.deflated, &mut inflated, FlushDecompress::Sync)?;
        if inflated.len() != length || self.0.total_in() - before != append.deflated.len() as u64 {
            return Err(invalid("a wrong length"));
        }
        let mut request = AppendRequest::decode(Bytes::from(inflated))?;
        if append.secret_entries.len() != append.secret_payloads.len() {
            return Err(invalid("an incomplete list of payloads"));
        }
        for (at, payload) in append
            .secret_entries
            .into_iter()
            .zip(append.secret_payloads)
        {
            let entry = request.entries.get_mut(at as usize);
            let entry = entry.ok_or_else(|| invalid("a payload without an entry"))?;
            entry.payload = payload;
        }
        Ok(request)
    }
}

fn invalid(flaw: &str) -> io::Error {
    let text = format!("a compressed append with {flaw}");
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Whether an entry writes or compares a secret value. A command that cannot be decoded counts as secret.
fn is_secret(entry: &Entry) -> bool {
    if entry.kind != u32::from(COMMAND) {
        return false;
    }
    // Decoding copies no key or value.
    match Command::decode(entry.payload.clone()).map(|command| command.op) {
        Ok(Some(Op::Put(put))) => puts_secret(&put),
        Ok(Some(Op::Txn(txn))) => holds_secret(&txn),
        Ok(Some(_)) => false,
        Ok(None) | Err(_) => true,
    }
}

/// The decoder bounds the depth of the recursion.
fn holds_secret(txn: &TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    txn.compare
        .iter()
        .any(|compare| is_secret_key(&compare.key))
        || operations.any(|operation| match &operation.request {
            Some(request_op::Request::RequestPut(put)) => puts_secret(put),
            Some(request_op::Request::RequestTxn(txn)) => holds_secret(txn),
            _ => false,
        })
}

fn puts_secret(put: &PutRequest) -> bool {
    is_secret_key(&put.key) || put.value.starts_with(ENCRYPTED)
}

fn is_secret_key(key: &[u8]) -> bool {
    let contains = |part: &&[u8]| key.windows(part.len()).any(|window| window == *part);
    SECRET_KEYS.iter().any(contains)
}

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng};

    use super::*;
    use crate::pb::etcdserverpb::{Compare, RequestOp};

    const LIMIT: usize = 1 << 20;

    fn put(key: &'static str, value: impl Into<Bytes>) -> PutRequest {
        PutRequest {
            key: key.into(),
            value: value.into(),
            ..PutRequest::default()
        }
    }

    fn txn(request: request_op::Request) -> TxnRequest {
        let request = Some(request);
        TxnRequest {
            failure: vec![RequestOp { request }],
            ..TxnRequest::default()
        }
    }

    fn entry(op: Op) -> Entry {
        let command = Command {
            op: Some(op),
            ..Command::default()
        };
        Entry {
            id: None,
            kind: COMMAND.into(),
            payload: command.encode_to_vec().into(),
        }
    }

    fn append(puts: impl IntoIterator<Item = PutRequest>) -> AppendRequest {
        AppendRequest {
            entries: puts.into_iter().map(Op::Put).map(entry).collect(),
            ..AppendRequest::default()
        }
    }

    fn random(length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        rand::rngs::StdRng::seed_from_u64(length as u64).fill_bytes(&mut bytes);
        bytes
    }

    #[test]
    fn each_append_is_complete_without_the_next() {
        let (mut deflater, mut inflater) = (Deflater::new(), Inflater::new());
        for length in (0..600).chain([32 << 10, 64 << 10, 300_000]) {
            let request = append([
                put("/a", random(length)),
                put("/registry/secrets/a/b", "password"),
                put("/b", vec![7; length]),
            ]);
            for request in [request, append([]), append([])] {
                let sent = deflater.compress(request.clone()).unwrap();
                assert_eq!(inflater.decompress(sent, LIMIT).unwrap(), request);
            }
        }
    }

    #[test]
    fn the_size_of_a_guess_does_not_depend_on_a_secret() {
        let guess_after = |key, value| {
            let mut deflater = Deflater::new();
            deflater.compress(append([put(key, value)])).unwrap();
            let guess = append([put("/registry/configmaps/a/b", random(100))]);
            deflater.compress(guess).unwrap().encoded_len()
        };
        let (secret, pod) = ("/registry/secrets/a/b", "/registry/pods/a/b");
        assert_eq!(
            guess_after(secret, random(100)),
            guess_after(secret, random(101))
        );
        assert!(guess_after(pod, random(100)) + 50 < guess_after(pod, random(101)));
    }

    #[test]
    fn secrets_are_found_by_key_or_encryption_at_any_depth() {
        use request_op::Request::{RequestPut, RequestTxn};
        let nested = |put| Op::Txn(txn(RequestTxn(txn(RequestPut(put)))));
        for (put, expected) in [
            (put("/registry/secrets/a/b", "x"), true),
            (put("/other-prefix/secrets/a/b", "x"), true),
            (put("/trireme/keys/a", "x"), true),
            (put("/registry/configmaps/a/b", "k8s:enc:aesgcm:v1:"), true),
            (put("/registry/pods/a/b", "/var/run/secrets/a"), false),
        ] {
            assert_eq!(is_secret(&entry(Op::Put(put.clone()))), expected, "{put:?}");
            assert_eq!(is_secret(&entry(nested(put))), expected);
        }
        let mut compares = TxnRequest::default();
        compares.compare.push(Compare {
            key: "/registry/secrets/a/b".into(),
            ..Compare::default()
        });
        let mut entry = entry(Op::Txn(compares));
        assert!(is_secret(&entry));
        entry.payload = Bytes::from_static(b"\xff");
        assert!(is_secret(&entry));
    }

    #[test]
    fn malformed_and_oversized_appends_are_rejected() {
        let request = append([put("/a", vec![0; LIMIT / 2]), put("/secrets/a", "x")]);
        let sent = Deflater::new().compress(request).unwrap();
        let accepts = |limit, change: fn(&mut CompressedAppend)| {
            let mut sent = sent.clone();
            change(&mut sent);
            Inflater::new().decompress(sent, limit).is_ok()
        };
        assert!(accepts(LIMIT, |_| {}));
        assert!(!accepts(LIMIT / 2, |_| {}));
        assert!(!accepts(LIMIT, |sent| sent.inflated_length = 100));
        assert!(!accepts(LIMIT, |sent| sent.inflated_length += 1));
        assert!(!accepts(LIMIT, |sent| sent.inflated_length = u64::MAX));
        assert!(!accepts(LIMIT, |sent| sent.deflated = "\u{7f}".into()));
        assert!(!accepts(LIMIT, |sent| sent.secret_entries[0] = 2));
        assert!(!accepts(LIMIT, |sent| sent.secret_payloads.clear()));
    }

    #[test]
    fn only_members_of_different_regions_compress() {
        let agree = |leader, follower| {
            let mut request = HeaderMap::new();
            offer(&mut request, leader);
            is_wanted(&request, follower)
        };
        assert!(agree(Some("a"), Some("b")));
        assert!(!agree(Some("a"), Some("a")));
        assert!(!agree(None, Some("b")) && !agree(Some("a"), None));
    }
}
