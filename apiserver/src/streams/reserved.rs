//! Connections to nodes and pods that count against their user's share.

use std::ops::Deref;
use std::sync::Arc;

use api::status::Status;
use seams::{BoxedStream, Permit};
use tokio_util::io::InspectReader;

use crate::error::Outcome;
use crate::instance::Api;
use crate::outbound::backend::Location;
use crate::outbound::reservations::Key;
use crate::registry::Call;

const RETRY_AFTER_SECONDS: u32 = 1;

/// A location, with the right to one connection to it.
pub struct Reserved {
    location: Location,
    permit: Arc<Permit<Key>>,
}

impl Reserved {
    /// Fails with status 429 if the user has no connection left.
    pub(super) fn new(call: &Call<'_>, location: Location) -> Outcome<Self> {
        let node = location
            .on_node
            .as_ref()
            .map_or(&location.host, |one| &one.node);
        let permit = call
            .context
            .reservations
            .acquire(call.user, node, call.info);
        let permit = permit
            .map_err(|error| Status::too_many_requests(error.to_string(), RETRY_AFTER_SECONDS))?;
        Ok(Self {
            location,
            permit: Arc::new(permit),
        })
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
