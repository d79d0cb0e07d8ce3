//! Limits the watches that receive their first object at a time.
//!
//! Responses on one connection are interleaved, so without a limit all of a pod's objects would be in memory at once,
//! at its start and at each relist.

use std::sync::Arc;

use http::Request;
use http_body_util::BodyExt;
use kube::client::Body;

use crate::keyed_semaphore::KeyedSemaphore;

/// The objects of one kind and namespace that are in transit at a time, by watch and again by single reads.
pub(super) const MAX_TRANSFERS: usize = 4;

/// A client for the informers of single objects.
pub(super) fn paced(client: kube::Client) -> kube::Client {
    let transfers = Arc::new(KeyedSemaphore::default());
    let send = move |request: Request<Body>| {
        let client = client.clone();
        let transfers = transfers.clone();
        async move {
            // A resumed watch may stay silent for minutes.
            let query = request.uri().query().unwrap_or_default();
            let mut permit = match query.contains("&resourceVersion=") {
                true => None,
                false => Some(transfers.acquire(request.uri().path(), MAX_TRANSFERS).await),
            };
            let response = client.send(request).await?;
            Ok::<_, kube::Error>(response.map(|body| {
                body.map_frame(move |frame| {
                    permit.take_if(|_| frame.data_ref().is_some_and(|data| data.contains(&b'\n')));
                    frame
                })
            }))
        }
    };
    kube::Client::new(tower::service_fn(send), "default")
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::future::try_join_all;
    use http::Response;
    use tokio::time::{Duration, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_new_watch_waits_until_another_of_its_namespace_has_its_object() {
        let respond =
            |_| async { Ok::<_, Infallible>(Response::new(Body::from(b"{}\n".to_vec()))) };
        let client = paced(kube::Client::new(tower::service_fn(respond), "default"));
        let watch = |uri| {
            let request = Request::get(uri).body(Body::empty()).unwrap();
            timeout(Duration::from_secs(60), client.send(request))
        };
        let open = try_join_all(["/a?watch=true"; MAX_TRANSFERS].map(watch));
        let mut open = open.await.unwrap();
        assert!(watch("/a?watch=true").await.is_err());
        assert!(watch("/a?watch=true&resourceVersion=7").await.is_ok());
        assert!(watch("/b?watch=true").await.is_ok());
        assert!(open[0].as_mut().unwrap().frame().await.is_some());
        assert!(watch("/a?watch=true").await.is_ok());
    }
}
