//! The result of handling a request.

use api::status::Status;

/// The result of a request, or the error that the client gets.
pub type Outcome<T> = Result<T, Box<Status>>;
