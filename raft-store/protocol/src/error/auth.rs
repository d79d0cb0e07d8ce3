//! The errors of authentication, with the codes and texts that etcd's clients match.

use thiserror::Error;
use tonic::Code;

/// Why a login, a permission check or a change of users and roles failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "each variant has its message")]
pub enum AuthError {
    #[error("etcdserver: root user does not exist")]
    NoRootUser,
    #[error("etcdserver: root user does not have root role")]
    NoRootRole,
    #[error("etcdserver: user name already exists")]
    UserExists,
    #[error("etcdserver: user name is empty")]
    UserEmpty,
    #[error("etcdserver: user name not found")]
    UserNotFound,
    #[error("etcdserver: role name already exists")]
    RoleExists,
    #[error("etcdserver: role name not found")]
    RoleNotFound,
    #[error("etcdserver: role name is empty")]
    RoleEmpty,
    #[error("etcdserver: authentication failed, invalid user ID or password")]
    LoginFailed,
    #[error("etcdserver: permission not given")]
    PermissionNotGiven,
    #[error("etcdserver: permission denied")]
    PermissionDenied,
    #[error("etcdserver: role is not granted to the user")]
    RoleNotGranted,
    #[error("etcdserver: permission is not granted to the role")]
    PermissionNotGranted,
    #[error("etcdserver: invalid auth token")]
    InvalidToken,
    #[error("etcdserver: invalid auth management")]
    InvalidManagement,
    #[error("auth: authentication failed, password was given for no password user")]
    NoPasswordUser,
    #[error("bcrypt: password length exceeds 72 bytes")]
    PasswordTooLong,

    // etcd has none of the following.
    #[error("etcdserver: hashedPassword is not a base64 bcrypt hash with a cost from 4 to 16")]
    InvalidHash,
    #[error("etcdserver: the name is longer than 1024 bytes")]
    NameTooLong,
    #[error("etcdserver: users and roles would exceed 4 MiB")]
    TooLarge,
    #[error("etcdserver: a client certificate is required while authentication is not enabled")]
    CertificateRequired,
}

impl AuthError {
    /// Every variant.
    pub const ALL: &[Self] = &[
        Self::NoRootUser,
        Self::NoRootRole,
        Self::UserExists,
        Self::UserEmpty,
        Self::UserNotFound,
        Self::RoleExists,
        Self::RoleNotFound,
        Self::RoleEmpty,
        Self::LoginFailed,
        Self::PermissionNotGiven,
        Self::PermissionDenied,
        Self::RoleNotGranted,
        Self::PermissionNotGranted,
        Self::InvalidToken,
        Self::InvalidManagement,
        Self::NoPasswordUser,
        Self::PasswordTooLong,
        Self::InvalidHash,
        Self::NameTooLong,
        Self::TooLarge,
        Self::CertificateRequired,
    ];

    /// The gRPC code that etcd sends with it.
    pub fn code(self) -> Code {
        match self {
            Self::NoRootUser
            | Self::NoRootRole
            | Self::UserExists
            | Self::UserNotFound
            | Self::RoleExists
            | Self::RoleNotFound
            | Self::RoleNotGranted
            | Self::PermissionNotGranted => Code::FailedPrecondition,
            Self::UserEmpty
            | Self::RoleEmpty
            | Self::LoginFailed
            | Self::PermissionNotGiven
            | Self::InvalidManagement
            | Self::InvalidHash
            | Self::NameTooLong => Code::InvalidArgument,
            Self::PermissionDenied => Code::PermissionDenied,
            Self::InvalidToken | Self::CertificateRequired => Code::Unauthenticated,
            Self::TooLarge => Code::ResourceExhausted,
            Self::NoPasswordUser | Self::PasswordTooLong => Code::Unknown,
        }
    }

    /// The `cancel_reason` of a watch: the status as Go prints it.
    pub fn cancel_reason(self) -> String {
        format!("rpc error: code = {:?} desc = {self}", self.code())
    }
}
