//! The steps by which a member with unusable data joins again, for error messages. The store does not know whether it is
//! part of a master, so each text covers both cases. Both end with `--join`, to which a caller may append peer URLs.

use std::path::Path;

/// For a member that its cluster no longer has.
pub(super) fn rejoin(data_dir: &Path) -> String {
    format!(
        "run `trireme reset --force` and then `trireme join` if this machine is a master or \
         witness; for a standalone store, empty {} and start it with --join",
        data_dir.display()
    )
}

/// For a member that its cluster still has. The removal needs a quorum, which shows that the data exists elsewhere.
pub(super) fn replace(id: u64, data_dir: &Path) -> String {
    format!(
        "remove this member with `trireme member remove {id:x}`. Once that has succeeded, {}",
        rejoin(data_dir)
    )
}
