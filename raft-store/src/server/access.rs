//! The permission that each method needs before its message is read.

use super::grpc::Method;
use crate::auth::Need;
use crate::error::Result;
use crate::member::Member;

/// Checks a method for the caller of `member`.
pub(super) async fn admit(member: &Member, method: Method) -> Result<()> {
    use Method as M;
    member.check_access(Need::Connection)?;
    match method {
        M::Authenticate | M::HealthCheck | M::HealthWatch => Ok(()),
        // Without a barrier, since they are how a member without a quorum is diagnosed.
        M::MemberList => member.precheck(Need::Identity).await,
        M::Status => member.precheck(Need::AnyUser).await,
        M::Snapshot | M::Hash | M::HashKv | M::Defragment | M::Downgrade => {
            if member.is_revocable() {
                member.read_barrier().await?;
            }
            Ok(member.check_access(Need::Root)?)
        }
        // Their handlers check again, since the message may arrive after a revocation.
        M::MemberAdd | M::MemberRemove | M::MemberUpdate | M::MemberPromote | M::MoveLeader => {
            member.precheck(Need::Root).await
        }
        // Before a password is hashed. Apply checks again.
        M::AuthEnable
        | M::AuthDisable
        | M::UserAdd
        | M::UserDelete
        | M::UserChangePassword
        | M::UserGrantRole
        | M::UserRevokeRole
        | M::RoleAdd
        | M::RoleDelete
        | M::RoleGrantPermission
        | M::RoleRevokePermission => member.precheck(Need::Root).await,
        // Their handlers check these.
        M::AuthStatus
        | M::UserGet
        | M::UserList
        | M::RoleGet
        | M::RoleList
        | M::RangeStream
        | M::Watch => Ok(()),
        // The member's handle checks these.
        M::Range
        | M::Put
        | M::DeleteRange
        | M::Txn
        | M::Compact
        | M::Alarm
        | M::LeaseGrant
        | M::LeaseRevoke
        | M::LeaseKeepAlive
        | M::LeaseTimeToLive
        | M::LeaseLeases
        | M::Lock
        | M::Unlock
        | M::Campaign
        | M::Proclaim
        | M::Leader
        | M::Observe
        | M::Resign => Ok(()),
    }
}
