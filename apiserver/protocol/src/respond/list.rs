//! Lists in every encoding. A long one is encoded piece by piece, as fast as the client reads it.

use std::iter::Peekable;

use api::codec::{Encoding, json, protobuf, yaml};
use api::doc::Doc;
use api::schema::Type;
use api::status::Status;
use bytes::Bytes;
use futures::{StreamExt, stream};

use super::{Form, GZIP_MIN, Reply, gzip, media_type, raw};
use crate::body::{Body, StreamError};
use crate::error::Outcome;

/// A piece ends with the item that takes it to this length. A list of several pieces is thus always worth compressing.
pub const PIECE: usize = GZIP_MIN;

/// The bytes around the items of a list.
pub struct Frame {
    encoding: Encoding,
    before: Vec<u8>,
    after: Vec<u8>,
}

impl Frame {
    /// For JSON. `before` ends with the opening bracket of the items, and `after` starts with the closing one.
    pub fn json(before: impl Into<Vec<u8>>, after: impl Into<Vec<u8>>) -> Self {
        Self {
            encoding: Encoding::Json,
            before: before.into(),
            after: after.into(),
        }
    }

    /// For JSON or YAML. The items, which are written as JSON in both cases, go into the empty list at `key` of `head`.
    ///
    /// # Errors
    ///
    /// If there is no such list.
    pub fn text(head: &Doc, key: &str, encoding: Encoding) -> Outcome<Self> {
        let missing = || Status::internal(format!("the list has no {key}"));
        if encoding != Encoding::Yaml {
            let (text, open) = (head.to_string(), format!("\"{key}\":["));
            let end = text.rfind(&open).ok_or_else(missing)? + open.len();
            return Ok(Self::json(&text[..end], &text[end..]));
        }
        let text = yaml::write(head.root());
        let split = text.split_once(&format!("\n{key}: []\n"));
        let (before, after) = split.ok_or_else(missing)?;
        Ok(Self {
            encoding,
            before: format!("{before}\n{key}:").into(),
            after: after.into(),
        })
    }

    /// For items that [`protobuf::list_item`] writes, with messages of these lengths.
    pub fn protobuf(head: &Doc, schema: &Type, lengths: &[usize]) -> Self {
        let (before, after) = protobuf::list_frame(head, schema, lengths);
        Self {
            encoding: Encoding::Protobuf,
            before,
            after,
        }
    }
}

/// Responds with a list. `write` appends one item.
///
/// An error after the first piece aborts the body, so that no client takes it for a shorter list.
///
/// # Errors
///
/// If an item of the first piece cannot be written.
pub fn reply<T: Send + 'static>(
    frame: Frame,
    items: impl Iterator<Item = T> + Send + 'static,
    write: impl FnMut(T, &mut Vec<u8>) -> Outcome<()> + Send + 'static,
    form: Form,
) -> Outcome<Reply> {
    let mut pieces = Pieces {
        frame,
        items: items.peekable(),
        write,
        depth: form.is_pretty.then_some(0),
        has_items: false,
        is_over: false,
    };
    let first = pieces.next_piece()?;
    if pieces.is_over {
        return Ok(super::bytes(200, first, form));
    }
    let rest = stream::try_unfold(pieces, |mut pieces| async move {
        if pieces.is_over {
            return Ok(None);
        }
        // A fast reader would otherwise keep the thread for the whole list.
        tokio::task::yield_now().await;
        match pieces.next_piece() {
            Ok(piece) => Ok(Some((piece, pieces))),
            Err(status) => Err(StreamError::other(status.message)),
        }
    });
    let all = stream::iter([Ok(first)]).chain(rest);
    let media_type = media_type(form.encoding);
    if form.is_gzip {
        return Ok(gzip::reply(media_type, all, 0));
    }
    Ok(raw(200, media_type, Body::pieces(all)))
}

struct Pieces<I: Iterator, W> {
    frame: Frame,
    items: Peekable<I>,
    write: W,
    /// The indentation at the end of the previous piece, if JSON is indented.
    depth: Option<usize>,
    has_items: bool,
    is_over: bool,
}

impl<I: Iterator, W: FnMut(I::Item, &mut Vec<u8>) -> Outcome<()>> Pieces<I, W> {
    fn next_piece(&mut self) -> Outcome<Bytes> {
        let mut out = std::mem::take(&mut self.frame.before);
        if self.has_items {
            out.reserve(PIECE + PIECE / 8);
        }
        while let Some(item) = self.items.next() {
            self.write_item(item, &mut out)?;
            self.has_items = true;
            if out.len() >= PIECE {
                break;
            }
        }
        self.is_over = self.items.peek().is_none();
        if self.is_over {
            if self.frame.encoding == Encoding::Yaml && !self.has_items {
                out.extend_from_slice(b" []\n");
            }
            out.append(&mut self.frame.after);
        }
        if self.frame.encoding == Encoding::Json {
            if let Some(depth) = &mut self.depth {
                let compact = std::mem::take(&mut out);
                *depth = json::indent_from(*depth, &compact, 2, &mut out);
            }
            out.extend(self.is_over.then_some(b'\n'));
        }
        Ok(out.into())
    }

    fn write_item(&mut self, item: I::Item, out: &mut Vec<u8>) -> Outcome<()> {
        match (self.frame.encoding, self.has_items) {
            (Encoding::Json, true) => out.push(b','),
            (Encoding::Yaml, false) => out.push(b'\n'),
            _ => {}
        }
        let start = out.len();
        (self.write)(item, out)?;
        if self.frame.encoding == Encoding::Yaml {
            let item = json::parse(out.split_off(start)).map_err(Status::internal)?;
            out.extend_from_slice(yaml_item(item).as_bytes());
        }
        Ok(())
    }
}

/// A list under a key is not indented, so an item has the same text as a list that holds only it.
fn yaml_item(item: Doc) -> String {
    let mut doc = Doc::new();
    let list = doc.list(doc.top(), "items");
    let item = doc.absorb(item);
    doc.push_id(list, item);
    doc.root().get("items").map(yaml::write).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use flate2::read::GzDecoder;
    use http_body_util::BodyExt;

    use super::*;
    use crate::respond;

    const HEAD: &str = r#"{"kind":"ConfigMapList","apiVersion":"v1","metadata":{},"items":[]}"#;
    /// With [`item`], several pieces.
    const MANY: usize = 1000;

    fn forms() -> impl Iterator<Item = Form> {
        let encodings = [Encoding::Json, Encoding::Yaml, Encoding::Protobuf];
        let flags = [(false, false), (false, true), (true, false), (true, true)];
        encodings.into_iter().flat_map(move |encoding| {
            flags.map(|(is_pretty, is_gzip)| Form {
                encoding,
                is_pretty,
                is_gzip,
            })
        })
    }

    fn schema(kind: &str) -> &'static Type {
        api::schema::kind("", "v1", kind).unwrap()
    }

    /// In YAML it has a folded line, and ends with a block that keeps its empty lines.
    fn item(at: usize) -> String {
        let words = "[a, \\\"b] ".repeat(100);
        format!(r#"{{"metadata":{{"name":"{at}","uid":"x\n\n"}},"data":{{"a":"{words}"}}}}"#)
    }

    /// A list of `count` items. `visit` sees each one as it is written.
    fn list(
        count: usize,
        form: Form,
        visit: impl Fn(usize) -> Outcome<()> + Send + 'static,
    ) -> Outcome<Reply> {
        let message = |at| {
            let mut out = Vec::new();
            protobuf::encode(&Doc::literal(&item(at)), schema("ConfigMap"), &mut out);
            out
        };
        let (head, list) = (Doc::literal(HEAD), schema("ConfigMapList"));
        let lengths = Vec::from_iter((0..count).map(|at| message(at).len()));
        let frame = match form.encoding {
            Encoding::Protobuf => Frame::protobuf(&head, list, &lengths),
            encoding => Frame::text(&head, "items", encoding)?,
        };
        let write = move |at, out: &mut Vec<u8>| {
            match form.encoding {
                Encoding::Protobuf => protobuf::list_item(list, &message(at), out),
                _ => out.extend_from_slice(item(at).as_bytes()),
            }
            visit(at)
        };
        reply(frame, 0..count, write, form)
    }

    fn gunzip(bytes: &[u8]) -> std::io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        GzDecoder::new(bytes).read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[tokio::test]
    async fn pieces_add_up_to_the_bytes_of_the_whole_document() {
        for (count, form) in forms().flat_map(|form| [0, 1, MANY].map(|count| (count, form))) {
            let items = Vec::from_iter((0..count).map(item)).join(",");
            let whole = Doc::literal(&HEAD.replace("[]", &format!("[{items}]")));
            let (head, body) = list(count, form, |_| Ok(())).unwrap().into_parts();
            assert_eq!(matches!(body, Body::Pieces(_)), count == MANY);
            let mut body = body.collect().await.unwrap().to_bytes();
            let is_gzip = head.headers.contains_key("content-encoding");
            assert_eq!(is_gzip, form.is_gzip && count == MANY);
            if is_gzip {
                body = gunzip(&body).unwrap().into();
            }
            let expected = respond::body(&whole, schema("ConfigMapList"), form);
            assert!(body == expected, "{count} {form:?}");
        }
    }

    #[tokio::test]
    async fn items_are_written_only_as_the_client_reads() {
        for form in forms() {
            let written = Arc::new(AtomicUsize::new(0));
            let counter = written.clone();
            let visit = move |at| {
                counter.store(at, Ordering::Relaxed);
                Ok(())
            };
            let mut body = list(MANY, form, visit).unwrap().into_body();
            for _ in 0..2 {
                body.frame().await.unwrap().unwrap();
            }
            assert!(written.load(Ordering::Relaxed) < MANY / 2, "{form:?}");
        }
    }

    #[tokio::test]
    async fn a_failure_never_looks_like_the_end() {
        let fail_at = |bad| {
            move |at| match at {
                _ if at == bad => Err(Status::internal("broken").into()),
                _ => Ok(()),
            }
        };
        for form in forms() {
            assert_eq!(list(MANY, form, fail_at(1)).err().unwrap().code, 500);
            let reply = list(MANY, form, fail_at(MANY - 1)).unwrap();
            let Body::Pieces(pieces) = reply.into_body() else {
                panic!("{form:?} is not streamed");
            };
            let mut pieces: Vec<_> = pieces.collect().await;
            assert!(pieces.pop().unwrap().is_err(), "{form:?}");
            let sent = Vec::from_iter(pieces.into_iter().flat_map(Result::unwrap));
            assert!(!form.is_gzip || gunzip(&sent).is_err(), "{form:?}");
        }
    }
}
