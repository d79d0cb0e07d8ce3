//! The names that the store uses in a data directory.

use std::path::Path;

use super::{space, storage};
use crate::backup::{boundary, recover};
use crate::member::health::probe;
use crate::member::history::{in_place, takeover};
use crate::member::leadership::placement;
use crate::member::{auth_reset, start};
use crate::{damaged_copies, lineage};

const NAMES: [&str; 14] = [
    boundary::IDENTITY_FILE,
    boundary::LOCK_FILE,
    boundary::WAL_DIR,
    boundary::DB_DIR,
    start::SNAPSHOTS_DIR,
    space::RESERVE_FILE,
    probe::FILE,
    lineage::LINEAGE_FILE,
    placement::FILE,
    damaged_copies::DIR,
    auth_reset::REQUEST_FILE,
    takeover::SPLIT_FILE,
    storage::REPAIRED_WAL_DIR,
    recover::SCRATCH,
];
/// What a recovery or restore sets aside. A time follows the prefix.
const PREFIXES: [&str; 3] = [recover::ASIDE, "before-restore-", "recovered-"];

/// Whether this entry of a data directory is the store's, by its name. A `rescued-*.backup` is the operator's, who may
/// restore it after deleting the member.
pub fn is_store_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let name = trim_temporary(&name);
    let mut known = NAMES.into_iter().chain(in_place::WORK_FILES);
    let mut times = PREFIXES
        .iter()
        .filter_map(|prefix| name.strip_prefix(prefix));
    known.any(|known| trim_temporary(known) == name)
        || times.any(|time| time.trim_end_matches(".backup").parse::<u64>().is_ok())
}

fn trim_temporary(name: &str) -> &str {
    name.trim_end_matches(".tmp").trim_end_matches(".part")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_fault_leaves_is_the_stores_except_a_rescued_backup() {
        for name in [
            "damaged",
            "split.json",
            "wal.repaired",
            "recovery.request",
            "probe.tmp",
            "recovered-7.backup.part",
        ] {
            assert!(is_store_file(Path::new(name)), "{name}");
        }
        for name in ["rescued-7.backup", "notes.txt"] {
            assert!(!is_store_file(Path::new(name)), "{name}");
        }
    }
}
