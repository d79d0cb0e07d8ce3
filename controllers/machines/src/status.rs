//! The problems that `trireme status` shows.
