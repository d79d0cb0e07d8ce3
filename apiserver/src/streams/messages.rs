//! WebSockets on which only the server speaks: logs and watches.

use std::sync::Arc;

use apiserver_access::outbound::backend::IDLE;
use apiserver_protocol::body::{Body, StreamError};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use http_body_util::BodyStream;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;

use super::Retirements;
use super::outbox::converse;
use super::pipe::Activity;
use super::websocket::{self, Kind};
use crate::instance::Api;

/// Sends messages until there are no more, the client goes or the server ends.
pub fn tell(
    api: &Arc<Api>,
    retirements: &Retirements,
    upgrade: OnUpgrade,
    messages: impl Stream<Item = Result<(Kind, Bytes), StreamError>> + Send + 'static,
) {
    super::spawn(api, retirements, "websocket", write(upgrade, messages));
}

async fn write(
    upgrade: OnUpgrade,
    messages: impl Stream<Item = Result<(Kind, Bytes), StreamError>> + Send,
) {
    let Ok(upgraded) = upgrade.await else { return };
    let (from, to) = tokio::io::split(TokioIo::new(upgraded));
    let (mut reader, writer, moving) = websocket::open(from, to);
    let activity = Activity::within(IDLE);
    let talking = async move {
        let sending = async {
            let mut messages = std::pin::pin!(messages);
            while let Some(message) = messages.next().await {
                let (kind, message) = message?;
                writer.send(kind, &[&message]).await?;
                activity.touch();
            }
            Ok::<_, StreamError>(())
        };
        let is_complete = tokio::select! {
            sent = sending => sent.is_ok(),
            // Clients have nothing to say.
            () = async { while let Ok(Some(_)) = reader.next().await {} } => false,
            () = activity.idle() => false,
        };
        // Only a complete stream ends with a close frame.
        if is_complete {
            websocket::close(reader, writer).await;
        }
    };
    converse(talking, moving).await;
}

/// The pieces of a body.
pub fn pieces_of(body: Body) -> impl Stream<Item = Result<Bytes, StreamError>> + Send {
    BodyStream::new(body).filter_map(|frame| async {
        match frame {
            Ok(frame) => frame.into_data().ok().map(Ok),
            Err(error) => Some(Err(error)),
        }
    })
}
