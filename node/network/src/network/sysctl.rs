//! Numeric settings under `/proc/sys/net`.

use std::{fs, io};

use seams::Tasks;

/// Writes what `change` makes of the current value. An equal value is not written, so a read-only
/// `/proc/sys` is fine where it is already correct.
pub(crate) async fn update(
    tasks: &Tasks,
    name: &str,
    change: impl FnOnce(u64) -> u64 + Send + 'static,
) -> io::Result<()> {
    let path = format!("/proc/sys/net/{name}");
    let update = move || {
        let current = fs::read_to_string(&path)?;
        let current = current.trim().parse().map_err(io::Error::other)?;
        match change(current) {
            wanted if wanted == current => Ok(()),
            wanted => fs::write(&path, wanted.to_string()),
        }
    };
    let result = tasks.blocking(update).await;
    result.map_err(|error| io::Error::new(error.kind(), format!("sysctl net/{name}: {error}")))
}
