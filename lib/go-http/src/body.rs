//! The body type of requests.

use std::error::Error;
use std::io;

use bytes::Bytes;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Body as HttpBody;

/// The body of a request. The default is empty.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Any body as a [`Body`].
pub fn body<B>(body: B) -> Body
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    body.map_err(io::Error::other).boxed_unsync()
}
