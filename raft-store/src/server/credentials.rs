//! Identifies callers: by a request's token, or else by the connection's certificate.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use http::{HeaderMap, HeaderValue, header};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use seams::{Disk, Tasks, lock};
use tokio::sync::watch;
use tokio::time::Instant;
use x509::Subject;

use crate::auth::Caller;
use crate::auth::token::{Claims, CountersigningKeys, Sessions, Unverified};
use crate::error::Result;
use crate::member::{ClockStatus, Countersigning, Member};
use crate::rpc::tls::{self, ClientCertificate, TlsError};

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
pub(super) struct Tokens {
    state: Mutex<State>,
    retirements: watch::Sender<()>,
}

/// Under one lock, so that no session is added with a key that has just been retired.
#[derive(Default)]
struct State {
    sessions: Sessions,
    keys: CountersigningKeys,
    requires_countersignature: bool,
}

impl Tokens {
    /// Loads the countersigning keys, and follows their file until the tasks end.
    pub(super) fn follow(
        self: &Arc<Self>,
        settings: &Countersigning,
        member: &Member,
        tasks: &Tasks,
    ) -> Result<(), TlsError> {
        let (tokens, file) = (self.clone(), settings.key_file.clone());
        let disk = member.seams().disk.clone();
        lock(&self.state).requires_countersignature = settings.is_required;
        self.load(&file, &*disk)?;
        let (paths, metrics) = (vec![file.clone()], member.metrics().clone());
        let reload = move |disk: &dyn Disk| tokens.load(&file, disk);
        tls::watch_files("tokens", paths, disk, metrics, tasks, reload);
        Ok(())
    }

    fn load(&self, file: &Path, disk: &dyn Disk) -> Result<(), TlsError> {
        let pem = tls::read(file, disk)?;
        let private = PrivateKeyDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>();
        let Some(private) = private.ok().filter(|keys| !keys.is_empty()) else {
            return Err(TlsError::Pem {
                path: file.to_owned(),
                what: "private key",
            });
        };
        let keys = CountersigningKeys::derive(private.iter().map(PrivateKeyDer::secret_der));
        let mut state = lock(&self.state);
        if keys.retire_any_of(&state.keys) {
            state.requires_countersignature = true;
            state.sessions.retain_accepted(&keys);
            self.retirements.send_replace(());
        }
        state.keys = keys;
        Ok(())
    }

    /// Notifies when a countersigning key is retired.
    pub(super) fn retirements(&self) -> watch::Receiver<()> {
        self.retirements.subscribe()
    }

    pub(super) fn countersign(&self, claims: Claims) -> Claims {
        lock(&self.state).keys.sign(claims)
    }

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
        let known = lock(&self.state).sessions.touch(token, Instant::now());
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
        let auth = member.mvcc().auth();
        let claims = parsed.verify(&auth.record().token_key, now_millis(member));
        // No login has a revision of the future, which would outlast every new password.
        let Some(claims) = claims.filter(|claims| claims.revision <= auth.record().revision) else {
            return Ok(None);
        };
        if self.admit(token, &claims, false) {
            return Ok(Some(claims));
        }
        // Only a member that does not countersign can have issued it.
        let is_excused =
            claims.countersignature.is_empty() && member.has_peer_without_countersigning().await;
        Ok(self.admit(token, &claims, is_excused).then_some(claims))
    }

    /// Opens a session, unless the token lacks a countersignature that it needs.
    fn admit(&self, token: &[u8], claims: &Claims, is_excused: bool) -> bool {
        let mut state = lock(&self.state);
        let is_valid = is_excused || !state.requires_countersignature || state.keys.accept(claims);
        if is_valid {
            state.sessions.insert(token, claims.clone(), Instant::now());
        }
        is_valid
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
