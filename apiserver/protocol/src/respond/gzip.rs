//! A stream as one gzip member (RFC 1952).
//!
//! Each piece is deflated independently, so an open stream keeps only a checksum, not a compressor.

use bytes::{BufMut, Bytes};
use flate2::{Compress, Crc, FlushCompress};
use futures::{Stream, StreamExt, TryStreamExt, stream};

use super::{GZIP_LEVEL, Reply, mark_gzip, raw};
use crate::body::{Body, StreamError};

/// Deflate, without name, time or operating system.
const HEADER: &[u8] = &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// A compressed response, in which pieces under `deflate_min` bytes are stored as they are. After an error it has no
/// trailer, so that a decoder fails too.
pub fn reply(
    media_type: &'static str,
    pieces: impl Stream<Item = Result<Bytes, StreamError>> + Send + 'static,
    deflate_min: usize,
) -> Reply {
    let start = Some((Box::pin(pieces), Crc::new()));
    let blocks = stream::try_unfold(start, move |state| async move {
        let Some((mut pieces, mut crc)) = state else {
            return Ok(None);
        };
        let Some(piece) = pieces.try_next().await? else {
            return Ok(Some((trailer(&crc), None)));
        };
        crc.update(&piece);
        Ok(Some((deflate(&piece, deflate_min), Some((pieces, crc)))))
    });
    let body = stream::iter([Ok(Bytes::from_static(HEADER))]).chain(blocks);
    let mut reply = raw(200, media_type, Body::pieces(body));
    mark_gzip(reply.headers_mut());
    reply
}

/// Blocks that end with a sync flush, an empty stored block. Go's decoder returns nothing before it.
fn deflate(piece: &[u8], deflate_min: usize) -> Bytes {
    let mut out = Vec::with_capacity(piece.len() + 10);
    if piece.len() >= deflate_min {
        let mut compressor = Compress::new(GZIP_LEVEL, false);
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

    const DEFLATE_MIN: usize = 16 * 1024;

    #[tokio::test]
    async fn each_piece_can_be_decoded_on_arrival() {
        let noise = (0..10_000_u32).flat_map(|seed| Sha256::digest(seed.to_le_bytes()));
        let noise: Bytes = noise.collect();
        let lengths = (1..noise.len()).step_by(DEFLATE_MIN - 2);
        let mut pieces = Vec::from_iter(lengths.map(|length| noise.slice(..length)));
        pieces.extend([vec![b'a'; 1 << 20].into(), "last".into()]);
        let source = stream::iter(pieces.clone()).map(Ok);
        let mut body = reply("text/plain", source, DEFLATE_MIN).into_body();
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
