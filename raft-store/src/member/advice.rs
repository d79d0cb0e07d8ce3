//! The steps by which a member with unusable data joins again, for error messages. The store does not know whether it is
//! part of a master, so each text covers both cases. Both end with `--join`, to which a caller may append peer URLs.

use std::path::Path;

/// For a member that its cluster no longer has.
pub(super) fn rejoin(data_dir: &Path) -> String {
    format!(
        "run `trireme reset --force` here if this machine is a master or witness, and then the \
         join command that `trireme token create --master` prints on another master, with the \
         flags that this machine had, such as --witness or --region; for a standalone store, \
         empty {} and start it with --join",
        data_dir.display()
    )
}

/// For a member that its cluster still has. The removal needs a quorum, which shows that the data exists elsewhere.
pub(super) fn replace(id: u64, data_dir: &Path) -> String {
    format!(
        "run `trireme member remove {id:x}` on a member that serves. Once that has succeeded, {}",
        rejoin(data_dir)
    )
}
