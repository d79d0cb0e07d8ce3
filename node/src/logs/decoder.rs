//! Turns CRI log records (`TIME STREAM P|F TEXT`) into the output of `kubectl logs`.
//!
//! Only the header of a record is buffered, so a line of any length takes constant memory.

use std::io::Write;

use jiff::Timestamp;

/// A longer header is malformed; a usual one has 45 bytes.
const MAX_HEADER_BYTES: usize = 128;

/// An output stream of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
}

/// The part of a log to return, and its form.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Options {
    /// Start this many records before the end. The reader applies it.
    pub(crate) tail_lines: Option<u64>,
    pub(crate) limit_bytes: Option<u64>,
    pub(crate) since: Option<Timestamp>,
    pub(crate) timestamps: bool,
    /// `None` selects both.
    pub(crate) stream: Option<Stream>,
}

struct Header {
    time: Timestamp,
    stream: Stream,
    is_partial: bool,
}

impl Header {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = str::from_utf8(bytes).ok()?.split(' ');
        let time = fields.next()?.parse().ok()?;
        let stream = match fields.next()? {
            "stdout" => Stream::Stdout,
            "stderr" => Stream::Stderr,
            _ => return None,
        };
        let is_partial = fields.next()?.split(':').next() == Some("P");
        Some(Self {
            time,
            stream,
            is_partial,
        })
    }
}

#[derive(Clone, Copy)]
enum State {
    Header {
        spaces: u8,
    },
    Text {
        is_partial: bool,
    },
    /// In a record that is malformed or not selected.
    Skip,
}

const RECORD_START: State = State::Header { spaces: 0 };

/// An incremental decoder; the input may be split anywhere.
pub(super) struct Decoder {
    options: Options,
    state: State,
    header: Vec<u8>,
    at_line_start: bool,
    remaining_bytes: u64,
}

impl Decoder {
    pub(super) fn new(options: Options) -> Self {
        Self {
            options,
            state: RECORD_START,
            header: Vec::new(),
            at_line_start: true,
            remaining_bytes: options.limit_bytes.unwrap_or(u64::MAX),
        }
    }

    /// Whether `limit_bytes` is reached.
    pub(super) fn is_finished(&self) -> bool {
        self.remaining_bytes == 0
    }

    /// Expects a new record next, abandoning an unfinished one.
    pub(super) fn start_record(&mut self) {
        self.state = RECORD_START;
        self.header.clear();
    }

    pub(super) fn decode(&mut self, input: &[u8]) -> Vec<u8> {
        let mut output = Vec::with_capacity(input.len());
        for piece in input.split_inclusive(|byte| *byte == b'\n') {
            let line = piece.strip_suffix(b"\n");
            let text = self.consume_header(line.unwrap_or(piece), &mut output);
            if let State::Text { is_partial } = self.state {
                output.extend_from_slice(text);
                if line.is_some() && !is_partial {
                    output.push(b'\n');
                    self.at_line_start = true;
                }
            }
            if line.is_some() {
                self.start_record();
            }
        }
        output.truncate(usize::try_from(self.remaining_bytes).unwrap_or(usize::MAX));
        self.remaining_bytes -= output.len() as u64;
        output
    }

    /// Returns what follows the header.
    fn consume_header<'a>(&mut self, mut input: &'a [u8], output: &mut Vec<u8>) -> &'a [u8] {
        while let (State::Header { spaces }, [byte, rest @ ..]) = (self.state, input) {
            input = rest;
            self.header.push(*byte);
            self.state = match spaces + u8::from(*byte == b' ') {
                3 => self.start_text(output),
                _ if self.header.len() > MAX_HEADER_BYTES => State::Skip,
                spaces => State::Header { spaces },
            };
        }
        input
    }

    fn start_text(&mut self, output: &mut Vec<u8>) -> State {
        let Options { since, stream, .. } = self.options;
        let is_selected = |header: &Header| {
            since.is_none_or(|since| header.time >= since)
                && stream.is_none_or(|stream| header.stream == stream)
        };
        let Some(header) = Header::parse(&self.header).filter(is_selected) else {
            return State::Skip;
        };
        if self.options.timestamps && self.at_line_start {
            let _ = write!(output, "{:.9} ", header.time);
        }
        self.at_line_start = false;
        State::Text {
            is_partial: header.is_partial,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = "2026-01-01T00:00:01.5Z stdout F one\n\
        2026-01-01T01:00:02+01:00 stderr P t w\n\
        2026-01-01T00:00:03Z stderr F o\n\
        not a log record\n\
        \n\
        2026-01-01T00:00:04Z stdout F \n\
        2026-01-01T00:00:05Z stdout P:x end\n";

    /// Also checks that the output does not depend on how the input is split.
    fn decode(change: impl FnOnce(&mut Options)) -> String {
        let mut options = Options::default();
        change(&mut options);
        let whole = Decoder::new(options).decode(LOG.as_bytes());
        for size in 1..LOG.len() {
            let mut decoder = Decoder::new(options);
            let pieces = LOG.as_bytes().chunks(size);
            let output: Vec<u8> = pieces.flat_map(|piece| decoder.decode(piece)).collect();
            assert_eq!(output, whole, "pieces of {size}");
        }
        String::from_utf8(whole).unwrap()
    }

    #[test]
    fn partial_records_are_joined_and_malformed_ones_skipped() {
        assert_eq!(decode(|_| {}), "one\nt wo\n\nend");
    }

    #[test]
    fn each_line_gets_one_timestamp() {
        assert_eq!(
            decode(|options| options.timestamps = true),
            "2026-01-01T00:00:01.500000000Z one\n2026-01-01T00:00:02.000000000Z t wo\n\
             2026-01-01T00:00:04.000000000Z \n2026-01-01T00:00:05.000000000Z end"
        );
    }

    #[test]
    fn records_are_selected_by_time_stream_and_size() {
        let since = "2026-01-01T00:00:02Z".parse().ok();
        assert_eq!(decode(|options| options.since = since), "t wo\n\nend");
        let stderr = Some(Stream::Stderr);
        assert_eq!(decode(|options| options.stream = stderr), "t wo\n");
        assert_eq!(decode(|options| options.limit_bytes = Some(5)), "one\nt");
    }

    #[test]
    fn an_endless_header_is_not_buffered() {
        let mut decoder = Decoder::new(Options::default());
        assert_eq!(decoder.decode(&[b'x'; 100_000]), b"");
        assert!(decoder.header.len() <= MAX_HEADER_BYTES + 1);
        let next = decoder.decode(b"\n2026-01-01T00:00:01Z stdout F next\n");
        assert_eq!(next, b"next\n");
    }
}
