//! Real packets between agents in network namespaces.

mod dns;
mod firewall;
mod needs_wireguard;
mod network;
mod proxy;
