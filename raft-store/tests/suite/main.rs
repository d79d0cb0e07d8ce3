//! The tests of the store's outside, in one binary: linking one takes longer than running most of them.

mod auth;
mod contract;
mod deadlines;
mod debian;
mod distance;
mod founding;
mod full_disks;
mod gateway;
mod members;
mod metadata;
mod mvcc;
mod operations;
mod outcasts;
mod pre_vote;
mod probes;
mod range_stream;
mod remote;
mod shutdown;
mod slow_disks;
mod spares;
mod stuck_apply;
mod support;
mod traces;
mod turns;
mod wal_disk_faults;
mod wal_turmoil;
