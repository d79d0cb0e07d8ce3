//! Further values of [`client::restore::HOLD_LABEL`]. Controllers and nodes treat them like any other.

/// On a ReadWriteOncePod claim that any node may be using, and on its pods. They wait for both the confirmation and
/// all nodes, since only the operator can know of nodes that the backup lacks.
pub const EXCLUSIVE: &str = "exclusive";
/// On a terminating pod whose Node the backup lacks. It stays until that node has stopped it, or it is deleted by force.
pub const STOPPING: &str = "stopping";
