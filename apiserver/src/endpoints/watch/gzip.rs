//! A watch as one gzip member (RFC 1952).
//!
//! Each piece is deflated independently, so an open watch keeps only a checksum, not a compressor.

use apiserver_protocol::body::Body;
use apiserver_protocol::respond::{self, Reply};
use bytes::{BufMut, Bytes};
use flate2::{Compress, Compression, Crc, FlushCompress};
use futures::{Stream, StreamExt, stream};
use http::header::UPGRADE;

use crate::registry::Call;

/// Deflate, without name, time or operating system.
const HEADER: &[u8] = &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// Smaller pieces, such as most single events, are not compressed: that would cost CPU for every watcher.
const DEFLATE_BYTES_MIN: usize = 16 * 1024;

/// Whether a WatchList is compressed. A WebSocket splits the body into events, so it needs them plain.
pub(super) fn is_negotiated(call: &Call<'_>) -> bool {
    respond::takes_gzip(call.headers)
        && !call.headers.contains_key(UPGRADE)
        && api::gates::is_on("WatchListCompression", call.minor)
}

pub(super) fn reply(
    media_type: &'static str,
    pieces: impl Stream<Item = Bytes> + Send + 'static,
) -> Reply {
    let mut crc = Crc::new();
    let pieces = pieces.map(Some).chain(stream::iter([None]));
    let blocks = pieces.map(move |piece| match piece {
        Some(piece) => {
            crc.update(&piece);
            deflate(&piece)
        }
        None => trailer(&crc),
    });
    let body = stream::iter([Bytes::from_static(HEADER)]).chain(blocks);
    let mut reply = respond::raw(200, media_type, Body::pieces(body.map(Ok)));
    respond::mark_gzip(reply.headers_mut());
    reply
}

/// Blocks that end with a sync flush, an empty stored block. Go's decoder returns nothing before it.
fn deflate(piece: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(piece.len() + 10);
    if piece.len() >= DEFLATE_BYTES_MIN {
        let mut compressor = Compress::new(Compression::fast(), false);
        let status = compressor.compress_vec(piece, &mut out, FlushCompress::Sync);
        // The flush is complete if room is left.
        if status.is_ok() && out.len() < piece.len() {
            out.shrink_to_fit();
            return out.into();
        }
        out.clear();
    }
    for block in piece.chunks(u16::MAX.into()) {
        put_stored_block(&mut out, block, false);
    }
    put_stored_block(&mut out, &[], false);
    out.into()
}

fn trailer(crc: &Crc) -> Bytes {
    let mut out = Vec::new();
    put_stored_block(&mut out, &[], true);
    out.put_u32_le(crc.sum());
    out.put_u32_le(crc.amount());
    out.into()
}

fn put_stored_block(out: &mut Vec<u8>, data: &[u8], is_final: bool) {
    let length = data.len() as u16;
    out.put_u8(is_final.into());
    out.put_u16_le(length);
    out.put_u16_le(!length);
    out.put_slice(data);
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::write::GzDecoder;
    use http_body_util::BodyExt;
    use sha2::{Digest, Sha256};

    use super::*;

    #[tokio::test]
    async fn each_piece_can_be_decoded_on_arrival() {
        let noise = (0..10_000_u32).flat_map(|seed| Sha256::digest(seed.to_le_bytes()));
        let noise: Bytes = noise.collect();
        let lengths = (1..noise.len()).step_by(DEFLATE_BYTES_MIN - 2);
        let mut pieces = Vec::from_iter(lengths.map(|length| noise.slice(..length)));
        pieces.extend([vec![b'a'; 1 << 20].into(), "last".into()]);
        let mut body = reply("text/plain", stream::iter(pieces.clone())).into_body();
        let mut next = async || body.frame().await.unwrap().unwrap().into_data().unwrap();
        let mut decoder = GzDecoder::new(Vec::new());
        decoder.write_all(&next().await).unwrap();
        for piece in pieces {
            let blocks = next().await;
            assert!(blocks.ends_with(&[0, 0, 0xff, 0xff]), "{}", piece.len());
            decoder.write_all(&blocks).unwrap();
            decoder.flush().unwrap();
            assert!(std::mem::take(decoder.get_mut()) == piece);
        }
        decoder.write_all(&next().await).unwrap();
        decoder.finish().unwrap();
    }
}
