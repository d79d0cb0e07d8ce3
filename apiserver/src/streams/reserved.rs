//! Connections to nodes and pods that count against their user's share.

use std::ops::Deref;
use std::sync::Arc;

use api::status::Status;
use apiserver_access::outbound::backend::{Location, Peer};
use apiserver_protocol::error::Outcome;
use http::{HeaderMap, HeaderValue};
use seams::{BoxedStream, Permit};
use tokio_util::io::InspectReader;
use tunnel::EXEMPT_HEADER;

use crate::instance::Api;
use crate::registry::Call;
use crate::reservations::Key;

/// A location, with the right to one connection to it.
pub struct Reserved {
    location: Location,
    permit: Arc<Permit<Key>>,
    is_exempt: bool,
}

impl Reserved {
    /// Fails with status 429 if the user has no connection left.
    pub(super) fn new(call: &Call<'_>, location: Location) -> Outcome<Self> {
        let node = location
            .on_node
            .as_ref()
            .map_or(&location.host, |one| &one.node);
        let reservation = call
            .context
            .reservations
            .acquire(call.user, node, call.info);
        let reservation = reservation.map_err(Status::from)?;
        Ok(Self {
            location,
            permit: Arc::new(reservation.permit),
            is_exempt: reservation.is_exempt,
        })
    }

    /// Tells the node whether the request is exempt from its limits, whatever the client has claimed.
    pub(super) fn mark(&self, headers: &mut HeaderMap) {
        headers.remove(EXEMPT_HEADER);
        let is_kubelet = !matches!(self.location.tls, None | Some(Peer::Anybody));
        if self.is_exempt && is_kubelet {
            headers.insert(EXEMPT_HEADER, HeaderValue::from_static("1"));
        }
    }

    /// Connects. The reservation lasts as long as the connection.
    pub(super) async fn dial(&self, api: &Api) -> Result<BoxedStream, String> {
        let stream = api.dial(&self.location).await?;
        let permit = self.permit.clone();
        Ok(Box::new(InspectReader::new(stream, move |_: &[u8]| {
            let _held = &permit;
        })))
    }
}

impl Deref for Reserved {
    type Target = Location;

    fn deref(&self) -> &Location {
        &self.location
    }
}
