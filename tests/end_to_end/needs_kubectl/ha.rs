//! Failover of the client library. Leaders that are killed, paused or cut off under load are scenarios of
//! `trireme-chaos` (`kubernetes-leaders-*`).
//!
//! - [`needs_netns`]: clients leave a master that is cut off from the others
//! - [`server`]: requests over HTTPS, as programs send them

mod needs_netns;
mod server;
