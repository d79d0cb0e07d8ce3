//! The Auth service. Passwords are hashed here, so neither the log nor apply sees one.

use std::sync::Arc;

use bytes::Bytes;

use super::{Inner, Scope, credentials, passwords};
use crate::auth::token::Claims;
use crate::auth::{AuthError, AuthState, ChangeKind, Need, ROOT, User};
use crate::error::{Error, Result};
use crate::pb::authpb::{Permission, permission};
use crate::pb::etcdserverpb as pb;

/// The responses to all changes are encoded alike: a header and nothing else.
type Changed = Result<pb::AuthEnableResponse>;

pub(super) async fn authenticate(
    scope: &Scope,
    request: pb::AuthenticateRequest,
) -> Result<pb::AuthenticateResponse> {
    let state = read(scope, Need::Connection).await?;
    if !state.is_enabled() {
        return Err(Error::AuthNotEnabled);
    }
    verify_password(&scope.server, &state, &request.name, request.password).await?;
    let key = token_key(scope).await?;
    let claims = Claims {
        user: request.name,
        // A password change during the hash has a later revision, and so invalidates this token.
        revision: state.record().revision,
        issued_at_ms: credentials::now_millis(&scope.member),
        ..Claims::default()
    };
    Ok(pb::AuthenticateResponse {
        header: Some(scope.member.header()),
        token: scope.server.tokens.countersign(claims).sign(&key),
    })
}

pub(super) async fn verify_password(
    server: &Inner,
    state: &AuthState,
    name: &str,
    password: String,
) -> Result<()> {
    // An unknown name is not logged: it may be a password in the wrong field.
    let user = state.user(name).ok_or(AuthError::LoginFailed)?;
    if user.has_no_password() {
        return Err(AuthError::NoPasswordUser.into());
    }
    if !server
        .passwords
        .verify(password, &user.password_hash)
        .await?
    {
        if !user.password_hash.is_empty() {
            tracing::warn!(user = ?name, "login failed: wrong password");
        }
        return Err(AuthError::LoginFailed.into());
    }
    Ok(())
}

/// The first login after `auth enable` or a restore creates the key.
async fn token_key(scope: &Scope) -> Result<Bytes> {
    let member = &scope.server.member;
    let stored =
        || Some(member.mvcc().auth().record().token_key.clone()).filter(|key| !key.is_empty());
    if stored().is_none() {
        let mut key = vec![0; 32];
        member.seams().rng.fill(&mut key);
        member
            .change_auth(ChangeKind::InitTokenKey(key.into()))
            .await?;
    }
    stored().ok_or(Error::TimeoutWaitAppliedIndex)
}

pub(super) async fn status(
    scope: &Scope,
    _: pb::AuthStatusRequest,
) -> Result<pb::AuthStatusResponse> {
    // Clients ask this to learn whether they must log in.
    let state = read(scope, Need::Connection).await?;
    Ok(pb::AuthStatusResponse {
        header: Some(scope.member.header()),
        enabled: state.is_enabled(),
        auth_revision: state.record().revision,
    })
}

pub(super) async fn user_get(
    scope: &Scope,
    request: pb::AuthUserGetRequest,
) -> Result<pb::AuthUserGetResponse> {
    let state = read(scope, Need::User(&request.name)).await?;
    let user = state.user(&request.name).ok_or(AuthError::UserNotFound)?;
    Ok(pb::AuthUserGetResponse {
        header: Some(scope.member.header()),
        roles: user.roles.clone(),
    })
}

pub(super) async fn user_list(
    scope: &Scope,
    _: pb::AuthUserListRequest,
) -> Result<pb::AuthUserListResponse> {
    let state = read(scope, Need::Root).await?;
    let users = state.record().users.iter();
    Ok(pb::AuthUserListResponse {
        header: Some(scope.member.header()),
        users: users.map(|user| text(&user.name)).collect(),
    })
}

pub(super) async fn role_get(
    scope: &Scope,
    request: pb::AuthRoleGetRequest,
) -> Result<pb::AuthRoleGetResponse> {
    let state = read(scope, Need::Role(&request.role)).await?;
    let role = state.role(&request.role).ok_or(AuthError::RoleNotFound)?;
    let perm = match request.role.as_str() {
        ROOT => vec![Permission {
            perm_type: permission::Type::Readwrite as i32,
            key: Bytes::new(),
            range_end: Bytes::from_static(&[0]),
        }],
        _ => role.key_permission.clone(),
    };
    Ok(pb::AuthRoleGetResponse {
        header: Some(scope.member.header()),
        perm,
    })
}

pub(super) async fn role_list(
    scope: &Scope,
    _: pb::AuthRoleListRequest,
) -> Result<pb::AuthRoleListResponse> {
    let state = read(scope, Need::Root).await?;
    let roles = state.record().roles.iter();
    Ok(pb::AuthRoleListResponse {
        header: Some(scope.member.header()),
        roles: roles.map(|role| text(&role.name)).collect(),
    })
}

pub(super) async fn user_add(scope: &Scope, request: pb::AuthUserAddRequest) -> Changed {
    let options = request.options.unwrap_or_default();
    let password_hash = if options.no_password {
        Bytes::new()
    } else if request.password.is_empty() && !request.hashed_password.is_empty() {
        passwords::decode_hash(&request.hashed_password)?
    } else {
        hash(scope, request.password).await?
    };
    let user = User {
        name: request.name.into(),
        password_hash,
        options: Some(options),
        ..User::default()
    };
    change(scope, ChangeKind::AddUser(user)).await
}

pub(super) async fn user_change_password(
    scope: &Scope,
    request: pb::AuthUserChangePasswordRequest,
) -> Changed {
    let password_hash = match request.password.is_empty() {
        true => passwords::decode_hash(&request.hashed_password)?,
        false => hash(scope, request.password).await?,
    };
    let user = User {
        name: request.name.into(),
        password_hash,
        ..User::default()
    };
    change(scope, ChangeKind::SetPassword(user)).await
}

pub(super) async fn enable(scope: &Scope, _: pb::AuthEnableRequest) -> Changed {
    change(scope, ChangeKind::SetEnabled(true)).await
}

pub(super) async fn disable(scope: &Scope, _: pb::AuthDisableRequest) -> Changed {
    change(scope, ChangeKind::SetEnabled(false)).await
}

pub(super) async fn user_delete(scope: &Scope, request: pb::AuthUserDeleteRequest) -> Changed {
    change(scope, ChangeKind::DeleteUser(request.name)).await
}

pub(super) async fn user_grant_role(
    scope: &Scope,
    request: pb::AuthUserGrantRoleRequest,
) -> Changed {
    change(scope, ChangeKind::GrantRole(request)).await
}

pub(super) async fn user_revoke_role(
    scope: &Scope,
    request: pb::AuthUserRevokeRoleRequest,
) -> Changed {
    change(scope, ChangeKind::RevokeRole(request)).await
}

pub(super) async fn role_add(scope: &Scope, request: pb::AuthRoleAddRequest) -> Changed {
    change(scope, ChangeKind::AddRole(request.name)).await
}

pub(super) async fn role_delete(scope: &Scope, request: pb::AuthRoleDeleteRequest) -> Changed {
    change(scope, ChangeKind::DeleteRole(request.role)).await
}

pub(super) async fn role_grant_permission(
    scope: &Scope,
    request: pb::AuthRoleGrantPermissionRequest,
) -> Changed {
    change(scope, ChangeKind::GrantPermission(request)).await
}

pub(super) async fn role_revoke_permission(
    scope: &Scope,
    request: pb::AuthRoleRevokePermissionRequest,
) -> Changed {
    change(scope, ChangeKind::RevokePermission(request)).await
}

async fn read(scope: &Scope, need: Need<'_>) -> Result<Arc<AuthState>> {
    scope.member.read_barrier().await?;
    let state = scope.member.mvcc().auth();
    scope.member.check_access(need)?;
    Ok(state)
}

async fn change(scope: &Scope, change: ChangeKind) -> Changed {
    let summary = summary(&change);
    scope.member.change_auth(change).await?;
    let by = scope.member.caller().map(|caller| caller.user.as_str());
    tracing::info!(by, "{summary}");
    Ok(pb::AuthEnableResponse {
        header: Some(scope.member.header()),
    })
}

/// A line for the log, without secrets.
fn summary(change: &ChangeKind) -> String {
    use ChangeKind as C;
    match change {
        C::SetEnabled(true) => "enabled authentication".into(),
        C::SetEnabled(false) => "disabled authentication".into(),
        C::AddUser(user) => format!("added user {:?}", text(&user.name)),
        C::DeleteUser(name) => format!("deleted user {name:?}"),
        C::SetPassword(user) => format!("changed the password of user {:?}", text(&user.name)),
        C::GrantRole(one) => format!("granted role {:?} to user {:?}", one.role, one.user),
        C::RevokeRole(one) => format!("revoked role {:?} from user {:?}", one.role, one.name),
        C::AddRole(name) => format!("added role {name:?}"),
        C::DeleteRole(name) => format!("deleted role {name:?}"),
        C::GrantPermission(one) => format!("granted a permission to role {:?}", one.name),
        C::RevokePermission(one) => format!("revoked a permission from role {:?}", one.role),
        C::InitTokenKey(_) => "created the token key".into(),
    }
}

async fn hash(scope: &Scope, password: String) -> Result<Bytes> {
    let server = &scope.server;
    server.passwords.hash(password, &*server.seams.rng).await
}

fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}
