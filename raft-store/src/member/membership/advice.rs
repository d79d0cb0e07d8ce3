//! The steps by which a member with unusable data joins again, for error messages. The store does not know whether it is
//! part of a master, so each text covers both cases.

use std::path::Path;

/// For this member, if its cluster no longer has it.
pub(in crate::member) fn rejoin(data_dir: &Path) -> String {
    steps("this machine", &data_dir.to_string_lossy(), &[])
}

/// For this member, if its cluster still has it.
pub(in crate::member) fn replace(id: u64, data_dir: &Path) -> String {
    replace_through(id, data_dir, &[])
}

/// Like [`replace`], with the peer URLs to join through. The removal needs a quorum, which shows that the data exists
/// elsewhere. The directory that a member has left cannot tell whether it was moved or lost.
pub(in crate::member) fn replace_through(id: u64, data_dir: &Path, peer_urls: &[String]) -> String {
    format!(
        "run `trireme member remove {id:x}` on a member that serves (but if this member has moved, \
         start it at its new place, and do not remove it). Once that has succeeded, {}",
        steps("this machine", &data_dir.to_string_lossy(), peer_urls)
    )
}

/// The steps by which a removed member joins again, for a message that is read on any machine.
pub fn rejoin_advice() -> String {
    steps("the removed member's machine", "its data directory", &[])
}

fn steps(machine: &str, data_dir: &str, peer_urls: &[String]) -> String {
    let join = match peer_urls {
        [] => "--join".to_owned(),
        urls => format!("--join {}", urls.join(",")),
    };
    format!(
        "run `trireme reset --force` on {machine} if it is a master or witness, and then the \
         join command that `trireme token create --master` prints on another master, with the \
         member's former flags, such as --witness or --region; for a standalone store, \
         empty {data_dir} and start it with {join}"
    )
}
