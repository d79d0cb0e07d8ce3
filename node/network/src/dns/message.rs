//! DNS messages on the wire: validation of requests, size limits, and TCP framing.

use std::io;

use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The EDNS payload size that avoids fragmentation on the Internet.
const EDNS_PAYLOAD: u16 = 1232;

/// The largest datagram that is read or sent.
pub(super) const MAX_DATAGRAM: u16 = 4096;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// The content of a response.
#[derive(Debug, Clone)]
pub(super) struct Answer {
    pub(super) code: ResponseCode,
    pub(super) is_authoritative: bool,
    pub(super) records: Vec<Record>,
    pub(super) authorities: Vec<Record>,
    pub(super) additionals: Vec<Record>,
}

impl Answer {
    pub(super) fn empty(code: ResponseCode) -> Self {
        Self {
            code,
            is_authoritative: false,
            records: Vec::new(),
            authorities: Vec::new(),
            additionals: Vec::new(),
        }
    }
}

impl From<Message> for Answer {
    fn from(message: Message) -> Self {
        Self {
            code: message.metadata.response_code,
            is_authoritative: false,
            records: message.answers,
            authorities: message.authorities,
            additionals: message.additionals,
        }
    }
}

/// Parses a request. Malformed messages and responses get no reply.
pub(super) fn parse_request(bytes: &[u8]) -> Option<Message> {
    let message = Message::from_vec(bytes).ok()?;
    (message.metadata.message_type == MessageType::Query).then_some(message)
}

/// The question of a request, or the reason to reject it.
pub(super) fn question(request: &Message) -> Result<&Query, ResponseCode> {
    match &request.queries[..] {
        _ if request.metadata.op_code != OpCode::Query => Err(ResponseCode::NotImp),
        _ if request.version() != 0 => Err(ResponseCode::BADVERS),
        [query] if query.query_class != DNSClass::IN => Err(ResponseCode::Refused),
        [query] if matches!(query.query_type, RecordType::AXFR | RecordType::IXFR) => {
            Err(ResponseCode::Refused)
        }
        [query] => Ok(query),
        _ => Err(ResponseCode::FormErr),
    }
}

pub(super) fn wants_dnssec(request: &Message) -> bool {
    (request.edns.as_ref()).is_some_and(|edns| edns.flags().dnssec_ok)
}

pub(super) fn edns(dnssec_ok: bool) -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(EDNS_PAYLOAD).set_dnssec_ok(dnssec_ok);
    edns
}

/// Encodes a response within the size that the client accepts. Additional records are dropped
/// first; if that is not enough, the response holds what fits and is marked as truncated.
pub(super) fn encode_response(request: &Message, answer: Answer, transport: Transport) -> Vec<u8> {
    let limit = match transport {
        Transport::Udp => request.max_payload().min(MAX_DATAGRAM),
        Transport::Tcp => u16::MAX,
    };
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata = Metadata::response_from_request(&request.metadata);
    response.metadata.response_code = answer.code;
    response.metadata.authoritative = answer.is_authoritative;
    response.metadata.recursion_available = true;
    response.queries.extend(request.queries.first().cloned());
    response.edns = request.edns.as_ref().map(|_| edns(wants_dnssec(request)));
    response.answers = answer.records;
    response.authorities = answer.authorities;
    response.additionals = answer.additionals;
    let encode = |response: &Message| {
        let mut bytes = Vec::new();
        let mut encoder = BinEncoder::new(&mut bytes);
        encoder.set_max_size(limit);
        response.emit(&mut encoder).ok()?;
        let length = encoder.offset();
        bytes.truncate(length);
        Some(bytes)
    };
    let mut bytes = encode(&response);
    if bytes.as_deref().is_some_and(is_truncated) && !response.additionals.is_empty() {
        response.additionals.clear();
        bytes = encode(&response);
    }
    bytes.unwrap_or_else(|| {
        response.take_all_sections().for_each(drop);
        response.metadata.response_code = ResponseCode::ServFail;
        encode(&response).unwrap_or_default()
    })
}

/// Whether an encoded message has the TC flag.
pub(super) fn is_truncated(bytes: &[u8]) -> bool {
    bytes.get(2).is_some_and(|flags| flags & 0b10 != 0)
}

pub(super) async fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

pub(super) async fn write_frame(stream: &mut TcpStream, bytes: &[u8]) -> io::Result<()> {
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    (stream.write_all(&[&length.to_be_bytes(), bytes].concat())).await
}
