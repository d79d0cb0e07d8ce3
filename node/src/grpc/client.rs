//! Unary calls with a deadline.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status};

use super::CallError;

/// Makes a unary call. The server learns the deadline too, so that it can give up.
pub(crate) async fn call<M, T, F>(
    limit: Duration,
    message: M,
    send: impl FnOnce(Request<M>) -> F,
) -> Result<T, CallError>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let deadline = Instant::now() + limit;
    let mut request = Request::new(message);
    request.set_timeout(limit);
    spans::inject(request.metadata_mut().as_mut());
    match timeout_at(deadline, send(request)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        // At the deadline, tonic and the server each fail the call with a code of their choice.
        Ok(Err(status)) if Instant::now() < deadline => Err(status.into()),
        _ => Err(CallError::timeout()),
    }
}
