//! The backup secret as a ring's key. Its file changes once, when the key becomes active.

use std::path::Path;

use seams::{RealRng, Rng};

use super::keyring::{Held, Material};
use super::ring::Ring;
use super::{KeyError, write};
use crate::backup::Secret;
use crate::files;

const PART: &str = "backup.secret";

pub(super) fn generate() -> Material {
    let mut secret = [0; 32];
    RealRng.fill(&mut secret);
    [(PART.to_string(), hex::encode(secret))].into()
}

/// Makes the active key the secret of the master in `dir`, and keeps the one that it replaces.
pub(super) fn install(dir: &Path, ring: &Ring, held: &Held) -> Result<(), KeyError> {
    let installed = held
        .installed
        .as_ref()
        .and_then(|ring| ring.active.as_ref());
    let Some(active) = ring.active.as_ref().filter(|id| Some(*id) != installed) else {
        return Ok(());
    };
    let new = held
        .get(active)?
        .part(PART)
        .and_then(|text| Secret::parse(text.as_bytes()));
    let new =
        new.ok_or_else(|| KeyError::Invalid(format!("the key {active} is not a backup secret")))?;
    let previous = Secret::ensure(dir)?;
    if previous != new {
        previous.keep(dir)?;
        write(
            &Secret::path(dir),
            format!("{new}\n").as_bytes(),
            files::SECRET,
        )?;
    }
    Ok(())
}
