//! Drills on the test bed: the installed package under systemd, with only the manual's commands.

mod churn;
mod confinement;
mod credential_providers;
mod earlier_releases;
mod eviction;
mod host_defaults;
mod ingress;
mod isolation;
mod kept_volumes;
mod lifecycle;
mod master_nodes;
mod needs_postgres;
mod needs_traefik;
mod needs_wireguard;
mod other_cni;
mod shutdown;
mod static_cpus;
mod units;
mod upgrade;
mod webhook;
