//! Rewrites a response head that Go accepts to one that hyper accepts. hyper still validates the fields.
//!
//! hyper's own options for leniency cover neither the status line nor `Transfer-Encoding` in HTTP/1.0, and would take
//! `Content-Length : 1` for the length, which Go does not.

use http::StatusCode;

/// The size limit of a response head, together with the informational responses before it.
pub const HEAD_BYTES_MAX: usize = 1 << 20;
/// How much of a malformed line is quoted.
const QUOTED_BYTES_MAX: usize = 80;

#[derive(Debug, thiserror::Error)]
pub(crate) enum HeadError {
    #[error("malformed HTTP response {0:?}")]
    Malformed(String),
    #[error("server response headers exceeded {HEAD_BYTES_MAX} bytes")]
    TooLarge,
}

/// A head that is being read.
#[derive(Default)]
pub(crate) struct Head {
    /// The incomplete line.
    line: Vec<u8>,
    bytes: usize,
    status: Option<StatusLine>,
    /// Whether the last field was passed on; `None` before the first.
    keeps_field: Option<bool>,
}

#[derive(Clone, Copy)]
struct StatusLine {
    code: StatusCode,
    is_http_11: bool,
}

impl Head {
    /// Appends the rewritten input to `out`. At the end of the final head it appends the remaining input unchanged, and
    /// returns the status.
    pub(crate) fn push(
        &mut self,
        input: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Option<StatusCode>, HeadError> {
        let mut rest = input;
        for piece in input.split_inclusive(|byte| *byte == b'\n') {
            rest = &rest[piece.len()..];
            self.bytes += piece.len();
            if self.bytes > HEAD_BYTES_MAX {
                return Err(HeadError::TooLarge);
            }
            self.line.extend_from_slice(piece);
            if self.line.pop_if(|byte| *byte == b'\n').is_none() {
                break;
            }
            self.line.pop_if(|byte| *byte == b'\r');
            let status = self.rewrite_line(out)?;
            self.line.clear();
            if status.is_some() {
                out.extend_from_slice(rest);
                return Ok(status);
            }
        }
        Ok(None)
    }

    /// A line's end is written with the next line, which may continue it.
    fn rewrite_line(&mut self, out: &mut Vec<u8>) -> Result<Option<StatusCode>, HeadError> {
        let line = &self.line[..];
        let malformed = || {
            let quoted = &line[..line.len().min(QUOTED_BYTES_MAX)];
            HeadError::Malformed(String::from_utf8_lossy(quoted).into())
        };
        match (self.status, line) {
            (None, []) => {}
            (None, _) => {
                let status = StatusLine::parse(line).ok_or_else(malformed)?;
                let (minor, code) = (u8::from(status.is_http_11), status.code.as_u16());
                out.extend_from_slice(format!("HTTP/1.{minor} {code} ").as_bytes());
                out.extend_from_slice(status.code.canonical_reason().unwrap_or("").as_bytes());
                (self.status, self.keeps_field) = (Some(status), None);
            }
            (Some(StatusLine { code, .. }), []) => {
                out.extend_from_slice(b"\r\n\r\n");
                self.status = None;
                let is_final = !code.is_informational() || code == StatusCode::SWITCHING_PROTOCOLS;
                return Ok(is_final.then_some(code));
            }
            (Some(_), [b' ' | b'\t', ..]) => {
                if self.keeps_field.ok_or_else(malformed)? {
                    out.push(b' ');
                    out.extend_from_slice(line.trim_ascii());
                }
            }
            (Some(status), _) => {
                let colon = line.iter().position(|byte| *byte == b':');
                let name = &line[..colon.ok_or_else(malformed)?];
                let is_ignored = name.contains(&b' ')
                    || (!status.is_http_11 && name.eq_ignore_ascii_case(b"transfer-encoding"));
                if !is_ignored {
                    out.extend_from_slice(b"\r\n");
                    out.extend_from_slice(line.trim_ascii_end());
                }
                self.keeps_field = Some(!is_ignored);
            }
        }
        Ok(None)
    }
}

impl StatusLine {
    fn parse(line: &[u8]) -> Option<Self> {
        let [
            major @ b'0'..=b'9',
            b'.',
            minor @ b'0'..=b'9',
            b' ',
            rest @ ..,
        ] = line.strip_prefix(b"HTTP/")?
        else {
            return None;
        };
        let mut words = rest.split(|byte| *byte == b' ');
        Some(Self {
            code: StatusCode::from_bytes(words.find(|word| !word.is_empty())?).ok()?,
            is_http_11: (*major, *minor) >= (b'1', b'1'),
        })
    }
}
