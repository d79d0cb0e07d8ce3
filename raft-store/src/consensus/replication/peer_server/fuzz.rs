//! The fuzz target of the peer protocol: an append is rejected, or stays within its limit and can be sent on unchanged.
//!
//! The first byte of an input selects the compression and the size of reads. The rest arrives on a connection.

use bytes::BytesMut;
use prost::Message;
use tokio_util::codec::{Decoder, Encoder};

use super::messages::append_from_pb;
use crate::consensus::transport::frames::{FollowerCodec, LeaderCodec};
use crate::consensus::types::{entry_from_pb, entry_to_pb};
use crate::fuzz::Target;
use crate::pb::etcdserverpb::PutRequest;
use crate::pb::log::{self, Command, command::Op};
use crate::pb::peer::{AppendRequest, Ballot, Entry, LogId};

pub(crate) const TARGET: Target = Target {
    name: "peer",
    run,
    seeds,
};

const LIMIT: usize = 512;

fn run(input: &[u8]) -> bool {
    let Some((&mode, stream)) = input.split_first() else {
        return false;
    };
    let mut replies = BytesMut::from(stream);
    while let Ok(Some(_)) = LeaderCodec::new(false).decode(&mut replies) {}

    let is_compressed = mode % 2 == 1;
    let appends = receive(is_compressed, stream.chunks(usize::from(mode / 2) + 1));
    assert_eq!(appends, receive(is_compressed, [stream]));
    !appends.is_empty() && appends.into_iter().all(check)
}

/// The appends up to the first error.
fn receive<'a>(
    is_compressed: bool,
    reads: impl IntoIterator<Item = &'a [u8]>,
) -> Vec<AppendRequest> {
    let mut follower = FollowerCodec::new(LIMIT, is_compressed);
    let (mut arrived, mut appends) = (BytesMut::new(), Vec::new());
    for read in reads {
        arrived.extend_from_slice(read);
        loop {
            match follower.decode(&mut arrived) {
                Ok(Some(append)) => appends.push(append),
                Ok(None) => break,
                Err(_) => return appends,
            }
        }
    }
    appends
}

/// Returns whether Raft gets the append.
fn check(append: AppendRequest) -> bool {
    // Secret payloads travel beside the compressed ones, and each part has the limit.
    let payloads = append.entries.iter().map(|entry| entry.payload.len());
    assert!(payloads.sum::<usize>() <= 2 * LIMIT);

    let mut sent = send(true, [append.clone()]);
    let received = FollowerCodec::new(usize::MAX, true).decode(&mut sent);
    assert_eq!(received.expect("an append").as_ref(), Some(&append));

    let Ok(request) = append_from_pb(append) else {
        return false;
    };
    for entry in request.entries {
        let copy = entry_from_pb(entry_to_pb(entry.clone()));
        assert_eq!(copy.expect("an entry"), entry);
    }
    true
}

fn send(is_compressed: bool, appends: impl IntoIterator<Item = AppendRequest>) -> BytesMut {
    let (mut leader, mut sent) = (LeaderCodec::new(is_compressed), BytesMut::new());
    for append in appends {
        leader.encode(append, &mut sent).expect("a frame");
    }
    sent
}

fn seeds() -> Vec<Vec<u8>> {
    let put = |key: &'static str| {
        let request = PutRequest {
            key: key.into(),
            value: vec![7; 30].into(),
            ..PutRequest::default()
        };
        Command::from(Op::Put(request)).encode_to_vec()
    };
    let membership = log::Membership {
        configs: vec![log::Voters { ids: vec![1] }],
        nodes: vec![log::Node {
            id: 1,
            name: "a".to_owned(),
            ..log::Node::default()
        }],
    };
    let payloads = [
        (0, Vec::new()),
        (1, put("/a")),
        (1, put("/secrets/a")),
        (2, membership.encode_to_vec()),
    ];
    let entry = |(index, (kind, payload)): (u64, (u32, Vec<u8>))| Entry {
        id: Some(LogId { term: 1, index }),
        kind,
        payload: payload.into(),
    };
    let append = AppendRequest {
        vote: Some(Ballot::default()),
        prev: Some(LogId { term: 1, index: 1 }),
        entries: (2..).zip(payloads).map(entry).collect(),
        ..AppendRequest::default()
    };
    let seed = |mode: u8| [&[mode], &send(mode % 2 == 1, vec![append.clone(); 2])[..]].concat();
    [20, 21].map(seed).into()
}
