//! The one parser of the identity in a certificate or a certificate request. It accepts only input that Go's
//! `crypto/x509` reads the same way, and never skips a part that it cannot read. Verifying a chain is the caller's job.
//!
//! - `subject`: distinguished names, and the Kubernetes user that one names
//! - `request`: PKCS#10 requests; `certificate`: the fields that validation checks; `public_key`: algorithms and signatures
//! - [`pem`]: PEM blocks; [`key`]: the forms of private keys
//! - `reader`, [`der`]: strict DER input, and DER output
//! - `provider`: the cryptography that TLS uses
//! - `error`: the reasons for a rejection

mod certificate;
pub mod der;
mod error;
pub mod key;
pub mod pem;
mod provider;
mod public_key;
mod reader;
mod request;
mod subject;

pub use certificate::Certificate;
pub use error::Error;
pub use provider::crypto_provider;
pub use public_key::KeyAlgorithm;
pub use request::{Ambiguity, Request};
pub use subject::{Subject, User};
