//! The commands that start a key rotation: [`secrets`] and [`authorities`], over `session`. Masters carry it out in
//! `services::keys`.

pub(crate) mod authorities;
pub(crate) mod backups;
mod credentials;
pub(crate) mod secrets;
mod session;
