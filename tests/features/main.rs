//! Cargo enables the features that the selected packages request, so `-p node` alone compiles most dependencies again.
//! This package requests all of them: with `-p node -p test-features`, Cargo reuses the build of `--workspace`.
//! Only its manifest matters, and `check.sh` checks that it is complete.

fn main() {}
