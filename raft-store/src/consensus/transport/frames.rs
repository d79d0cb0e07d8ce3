//! The frames of a connection for appends: each message follows its length.

use std::io;

use bytes::{Buf, BufMut, BytesMut};
use prost::Message;
use tokio_util::codec::{Decoder, Encoder};

use super::arrival::Arrival;
use super::compression::{Deflater, Inflater};
use crate::pb::peer::{AppendReply, AppendRequest};

const LENGTH: usize = size_of::<u32>();
/// A reply has a few numbers.
const REPLY_MAX: usize = 1 << 10;

/// Encodes requests and decodes replies.
pub(in crate::consensus) struct LeaderCodec(Option<Deflater>);

impl LeaderCodec {
    pub(in crate::consensus) fn new(is_compressed: bool) -> Self {
        Self(is_compressed.then(Deflater::new))
    }
}

impl Encoder<AppendRequest> for LeaderCodec {
    type Error = io::Error;

    fn encode(&mut self, request: AppendRequest, out: &mut BytesMut) -> io::Result<()> {
        match &mut self.0 {
            Some(deflater) => encode(&deflater.compress(request)?, out),
            None => encode(&request, out),
        }
    }
}

impl Decoder for LeaderCodec {
    type Item = AppendReply;
    type Error = io::Error;

    fn decode(&mut self, input: &mut BytesMut) -> io::Result<Option<AppendReply>> {
        decode(input, REPLY_MAX)
    }
}

/// Decodes requests and encodes replies.
pub(in crate::consensus) struct FollowerCodec {
    /// The largest request, before and after decompression.
    most: usize,
    inflater: Option<Inflater>,
    pub(in crate::consensus) arrival: Arrival,
}

impl FollowerCodec {
    pub(in crate::consensus) fn new(most: usize, is_compressed: bool) -> Self {
        let inflater = is_compressed.then(Inflater::new);
        Self {
            most,
            inflater,
            arrival: Arrival::default(),
        }
    }
}

impl Encoder<AppendReply> for FollowerCodec {
    type Error = io::Error;

    fn encode(&mut self, reply: AppendReply, out: &mut BytesMut) -> io::Result<()> {
        encode(&reply, out)
    }
}

impl Decoder for FollowerCodec {
    type Item = AppendRequest;
    type Error = io::Error;

    fn decode(&mut self, input: &mut BytesMut) -> io::Result<Option<AppendRequest>> {
        let request = match &mut self.inflater {
            None => decode(input, self.most)?,
            Some(inflater) => decode(input, self.most)?
                .map(|append| inflater.decompress(append, self.most))
                .transpose()?,
        };
        self.arrival.record(request.is_none() && !input.is_empty());
        Ok(request)
    }
}

pub(in crate::consensus) fn encode(message: &impl Message, out: &mut BytesMut) -> io::Result<()> {
    let length = message.encoded_len();
    let prefix = u32::try_from(length).map_err(io::Error::other)?;
    out.reserve(LENGTH + length);
    out.put_u32(prefix);
    Ok(message.encode(out)?)
}

fn decode<M: Message + Default>(input: &mut BytesMut, most: usize) -> io::Result<Option<M>> {
    let Some(prefix) = input.first_chunk::<LENGTH>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*prefix) as usize;
    if length > most {
        let text = format!("a message of {length} bytes: the limit is {most}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    if let Some(missing) = (LENGTH + length).checked_sub(input.len() + 1) {
        input.reserve(missing + 1);
        return Ok(None);
    }
    input.advance(LENGTH);
    Ok(Some(M::decode(input.split_to(length).freeze())?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::peer::LogId;

    #[test]
    fn frames_without_compression_are_those_of_earlier_releases() {
        let frame = b"\0\0\0\x06\x12\x04\x08\x01\x10\x07";
        let request = AppendRequest {
            prev: Some(LogId { term: 1, index: 7 }),
            ..AppendRequest::default()
        };
        let mut bytes = BytesMut::new();
        let mut leader = LeaderCodec::new(false);
        leader.encode(request.clone(), &mut bytes).unwrap();
        assert_eq!(bytes, frame[..]);
        let decoded = FollowerCodec::new(100, false).decode(&mut bytes);
        assert_eq!(decoded.unwrap(), Some(request));
    }
}
