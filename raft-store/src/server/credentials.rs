//! Identifies callers: by a request's token, or else by the connection's certificate.

use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use http::{HeaderMap, HeaderValue, header};
use seams::lock;
use tokio::time::Instant;
use x509::Subject;

use super::tls::ClientCertificate;
use crate::auth::Caller;
use crate::auth::token::{Claims, Sessions, Unverified};
use crate::error::Result;
use crate::member::{ClockStatus, Member};

/// Certificates of this organization are exempt from permissions. A master's `admin.crt` is one.
const ADMINS: &str = "trireme:admins";

/// The identity of a connection, with the token of one request.
#[derive(Clone)]
pub(super) struct Credentials {
    /// `None` if it is exempt from permissions.
    connection: Option<Arc<Caller>>,
    token: Option<HeaderValue>,
}

impl Credentials {
    pub(super) fn new(certificate: &ClientCertificate) -> Credentials {
        let caller = match certificate {
            ClientCertificate::Verified(der) => subject(der),
            ClientCertificate::NotRequired => Some(Caller::default()),
            ClientCertificate::Waived => Some(Caller {
                lacks_certificate: true,
                ..Caller::default()
            }),
        };
        Credentials {
            connection: caller.map(Arc::new),
            token: None,
        }
    }

    /// Adds the token of a request. gRPC clients use the first header, and the gateway's clients the others.
    pub(super) fn with_token(mut self, headers: &HeaderMap) -> Credentials {
        static NAMES: [http::HeaderName; 3] = [
            http::HeaderName::from_static(super::TOKEN),
            header::AUTHORIZATION,
            http::HeaderName::from_static("grpc-metadata-token"),
        ];
        let token = NAMES.iter().find_map(|name| headers.get(name));
        self.token = token.filter(|token| !token.is_empty()).cloned();
        self
    }

    /// Whether a verified certificate identifies the client.
    pub(super) fn is_certified(&self) -> bool {
        self.connection
            .as_ref()
            .is_none_or(|caller| !caller.user.is_empty())
    }

    pub(super) fn lacks_certificate(&self) -> bool {
        let caller = self.connection.as_ref();
        caller.is_some_and(|caller| caller.lacks_certificate)
    }
}

/// A subject that cannot be read is anonymous.
fn subject(der: &[u8]) -> Option<Caller> {
    let subject = Subject::of_certificate(der).unwrap_or_default();
    if subject.organizations().contains(&ADMINS) {
        return None;
    }
    Some(Caller {
        user: subject.common_name().to_owned(),
        ..Caller::default()
    })
}

/// Verifies tokens for one member.
#[derive(Default)]
pub(super) struct Tokens(Mutex<Sessions>);

impl Tokens {
    /// The handle that acts for a request. A bad token fails only at a permission check, because it is ignored while
    /// authentication is disabled.
    pub(super) async fn resolve(
        &self,
        member: &Member,
        credentials: Credentials,
    ) -> Result<Member> {
        let Some(token) = &credentials.token else {
            return Ok(member.for_caller(credentials.connection));
        };
        let token = token.as_bytes();
        let token = token.strip_prefix(b"Bearer ").unwrap_or(token);
        let known = lock(&self.0).touch(token, Instant::now());
        let claims = match known {
            Some(claims) => claims,
            None => Box::pin(self.verify(member, token))
                .await?
                .unwrap_or_default(),
        };
        Ok(member.for_caller(Some(Arc::new(Caller {
            user: claims.user,
            token_revision: Some(claims.revision),
            lacks_certificate: credentials.lacks_certificate(),
        }))))
    }

    async fn verify(&self, member: &Member, token: &[u8]) -> Result<Option<Claims>> {
        let Some(parsed) = Unverified::parse(token) else {
            return Ok(None);
        };
        // Unless this member has applied a later change, it may not have the key yet.
        if member.mvcc().auth().record().revision <= parsed.revision() {
            member.read_barrier().await?;
        }
        let state = member.mvcc().auth();
        let claims = parsed.verify(&state.record().token_key, now_millis(member));
        Ok(claims.inspect(|claims| lock(&self.0).insert(token, claims.clone(), Instant::now())))
    }
}

/// The time in tokens: the majority's, if this member's clock is wrong.
pub(super) fn now_millis(member: &Member) -> i64 {
    let now = match member.clock_status() {
        ClockStatus::Outlier(majority) => majority,
        _ => member.seams().clock.wall(),
    };
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
