//! Scalars with a notation of their own, each with one canonical form.

pub mod base64;
pub mod duration;
pub mod go;
pub mod ip;
pub mod quantity;
pub mod schedule;
pub mod time;
mod zone;

pub use quantity::Quantity;
pub use zone::time_zone;
