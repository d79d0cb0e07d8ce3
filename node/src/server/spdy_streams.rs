//! Counts the streams inside a pod's SPDY sessions. For each pair of them in a port-forward, the runtime holds a
//! connection and its buffers, and sets no limit.
//!
//! Only the first bytes of each frame are read, which SPDY does not compress.

use std::collections::BTreeMap;
use std::sync::Mutex;

use seams::{Permit, Permits, lock};

const MAX_POD_STREAMS: usize = 4096;
/// Every session gets so many, so that a pod at its limit still has exec, attach and a few forwarded connections.
const MIN_SESSION_STREAMS: usize = 16;

const HEADER_BYTES: usize = 8;
/// The header and the first word, which in a control frame is the stream's ID.
const PREFIX_BYTES: usize = 12;
const CONTROL: u32 = 1 << 31;
const FIN: u8 = 1;
const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const SETTINGS: u16 = 4;
const PING: u16 = 6;
const GOAWAY: u16 = 7;
const HEADERS: u16 = 8;
const WINDOW_UPDATE: u16 = 9;

/// A pod's namespace and name.
pub(super) type PodKey = (String, String);

/// The open streams of one session.
pub(super) struct SpdyStreams {
    all: Permits<PodKey>,
    pod: PodKey,
    open: Mutex<BTreeMap<u32, Permit<PodKey>>>,
}

/// Why a session must end.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SpdyError {
    #[error("it has too many forwarded connections")]
    TooManyStreams,
    #[error("it contains a malformed SPDY frame")]
    Malformed,
}

/// The position in one direction of a session.
#[derive(Default)]
pub(super) struct Frames {
    is_from_client: bool,
    prefix: Vec<u8>,
    /// The rest of a frame whose prefix has been read.
    skipped_bytes: usize,
}

impl Frames {
    pub(super) fn of_client() -> Self {
        Self {
            is_from_client: true,
            ..Self::default()
        }
    }
}

impl SpdyStreams {
    pub(super) fn new(all: Permits<PodKey>, pod: PodKey) -> Self {
        Self {
            all,
            pod,
            open: Mutex::default(),
        }
    }

    /// Takes in the next bytes of one direction, before they are relayed.
    pub(super) fn inspect(&self, frames: &mut Frames, mut bytes: &[u8]) -> Result<(), SpdyError> {
        loop {
            let skipped = frames.skipped_bytes.min(bytes.len());
            frames.skipped_bytes -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else {
                return Ok(());
            };
            bytes = rest;
            frames.prefix.push(*byte);
            let prefix = &frames.prefix;
            let word = |at: usize| u32::from_be_bytes([0, 1, 2, 3].map(|one| prefix[at + one]));
            let is_control = prefix[0] >= 0x80;
            if prefix.len()
                < if is_control {
                    PREFIX_BYTES
                } else {
                    HEADER_BYTES
                }
            {
                continue;
            }
            let length = (word(4) & 0x00ff_ffff) as usize;
            // A client that closes only its own half still gets the response.
            let is_last = prefix[4] & FIN != 0 && !frames.is_from_client;
            if is_control {
                let kind = u16::from_be_bytes([prefix[2], prefix[3]]);
                let id = word(HEADER_BYTES) & !CONTROL;
                // The runtime reads fixed fields whatever the length says, so a wrong one could hide frames.
                match (kind, length) {
                    (SYN_STREAM, 10..) if frames.is_from_client => self.open(id)?,
                    (RST_STREAM, 8) => self.close(id),
                    (SYN_REPLY | HEADERS, 4..) if is_last => self.close(id),
                    (SYN_REPLY | HEADERS, 4..) | (PING, 4) | (GOAWAY | WINDOW_UPDATE, 8) => {}
                    (SETTINGS, _) if length as u64 == 4 + 8 * u64::from(word(HEADER_BYTES)) => {}
                    _ => return Err(SpdyError::Malformed),
                }
            } else if is_last {
                self.close(word(0));
            }
            frames.skipped_bytes = HEADER_BYTES + length - prefix.len();
            frames.prefix.clear();
        }
    }

    /// A session gets another stream while it holds fewer than the pod has free.
    fn open(&self, id: u32) -> Result<(), SpdyError> {
        let mut open = lock(&self.open);
        let permit = self.all.try_acquire([self.pod.clone()], |[of_pod]| {
            let free = MAX_POD_STREAMS.saturating_sub(of_pod);
            match open.len() < free.max(MIN_SESSION_STREAMS) {
                true => Ok(()),
                false => Err(SpdyError::TooManyStreams),
            }
        })?;
        open.insert(id, permit);
        Ok(())
    }

    fn close(&self, id: u32) {
        lock(&self.open).remove(&id);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn control(kind: u16, id: u32, length: u8) -> Vec<u8> {
        let mut frame = vec![0x80, 3, 0, kind.to_be_bytes()[1], 0, 0, 0, length];
        frame.extend(id.to_be_bytes());
        frame.resize(HEADER_BYTES + usize::from(length), 0x80);
        frame
    }

    pub(in crate::server) fn syn_stream(id: u32) -> Vec<u8> {
        control(SYN_STREAM, id, 20)
    }

    #[test]
    fn sessions_share_the_pods_streams_and_return_them_at_their_end() {
        let all = Permits::default();
        let fill = |_| {
            let session = SpdyStreams::new(all.clone(), PodKey::default());
            let frames = Vec::from_iter((0..5000).flat_map(syn_stream));
            let result = session.inspect(&mut Frames::of_client(), &frames);
            assert_eq!(result, Err(SpdyError::TooManyStreams));
            session
        };
        let count = |session: &SpdyStreams| lock(&session.open).len();
        let sessions = Vec::from_iter((0..12).map(fill));
        assert_eq!([0, 1, 11].map(|at| count(&sessions[at])), [2048, 1024, 16]);
        drop(sessions);
        assert_eq!(count(&fill(0)), 2048);
    }

    #[test]
    fn a_stream_ends_with_a_reset_or_with_the_runtimes_last_frame() {
        let session = SpdyStreams::new(Permits::default(), PodKey::default());
        let last_data = |id| vec![0, 0, 0, id, FIN, 0, 0, 2, 0x80, 3];
        let mut frames = Frames::of_client();
        let opened = [1, 3, 5].map(syn_stream).concat();
        let sent = [opened, last_data(1), control(RST_STREAM, 3, 8)].concat();
        for byte in sent {
            session.inspect(&mut frames, &[byte]).unwrap();
        }
        let received = [control(PING, 1, 4), last_data(5)].concat();
        session.inspect(&mut Frames::default(), &received).unwrap();
        assert_eq!(Vec::from_iter(lock(&session.open).keys().copied()), [1]);
        let padded = session.inspect(&mut frames, &control(PING, 1, 40));
        assert_eq!(padded, Err(SpdyError::Malformed));
    }
}
