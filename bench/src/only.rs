//! Which measurements are wanted: the flag `--only`, which all load generators have.

use anyhow::{Result, bail};

/// Whether a measurement is wanted: it is named, or none is.
pub(crate) fn wants(only: &[String], name: &str) -> bool {
    only.is_empty() || only.iter().any(|only| only == name)
}

/// Rejects a name that no measurement has, and lists them with what they are.
pub(crate) fn validate(only: &[String], measurements: &[(&str, &str)]) -> Result<()> {
    let is_known = |name: &&String| measurements.iter().any(|(known, _)| known == name);
    if let Some(unknown) = only.iter().find(|name| !is_known(name)) {
        bail!(
            "no measurement is called {unknown}; there are\n{}",
            list(measurements)
        );
    }
    Ok(())
}

/// A line for each measurement.
pub(crate) fn list(measurements: &[(&str, &str)]) -> String {
    let line = |(name, what): &(&str, &str)| format!("{name:<22} {what}\n");
    measurements.iter().map(line).collect()
}
