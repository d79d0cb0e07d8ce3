//! With which code the process ends, so that whoever runs it knows what to do. `docs/operate/operations.md`
//! has the table.

use std::fmt;
use std::io::{self, Write};

use deploy::config::ConfigError;
use deploy::master::MasterError;
use raft_store::member::{FailureKind, StartError};

/// Something failed that may pass.
const FAILED: u8 = 1;
/// The command line or the settings are wrong. clap ends with the same code.
const SETTINGS: u8 = 2;
/// The data directory cannot be used as it is.
const DIRECTORY: u8 = 3;
/// The cluster has removed the member.
const REMOVED: u8 = 4;

/// Ends the process without running C++ static destructors. The threads of a store that failed, or whose shutdown
/// timed out, may still use RocksDB's statics, and a crash there would replace the exit code with a signal.
pub(crate) fn now(code: u8) -> ! {
    // The reader may be gone.
    let _ = io::stdout().flush();
    #[allow(
        unsafe_code,
        reason = "`_exit` has no preconditions, and no safe wrapper in std"
    )]
    unsafe {
        nix::libc::_exit(code.into())
    }
}

/// A member stopped by itself; its log says why.
#[derive(Debug)]
pub(crate) struct Stopped {
    pub(crate) kind: FailureKind,
    pub(crate) reason: String,
    /// Whether a restart repairs it.
    pub(crate) needs_restart: bool,
}

impl fmt::Display for Stopped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

impl std::error::Error for Stopped {}

/// An error that is in the log: it is not said again.
#[derive(Debug)]
pub(crate) struct Said {
    code: u8,
}

impl Said {
    pub(crate) fn mark(error: anyhow::Error) -> anyhow::Error {
        let code = code(&error);
        error.context(Said { code })
    }

    /// The error that a child process printed before it exited with this code.
    pub(crate) fn with_code(code: u8) -> Said {
        Said { code }
    }
}

impl fmt::Display for Said {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("see the log")
    }
}

impl std::error::Error for Said {}

/// The last message of a command that fails with these causes.
pub(crate) fn message(causes: &str, is_root: bool) -> String {
    // Some errors keep only the text of their cause.
    let denied = io::Error::from_raw_os_error(nix::libc::EACCES).to_string();
    if is_root || !causes.contains(&denied) {
        return format!("error: {causes}");
    }
    format!("error: {causes}\nCommands that set up or operate a machine need root: use sudo.")
}

/// Points to `trireme status` if a missing quorum would explain the error.
pub(crate) fn suggest_status(error: anyhow::Error) -> anyhow::Error {
    use raft_store::Error::{NoLeader, Timeout, TimeoutConnectionLost, TimeoutLeaderFail};
    let is_unavailable = error.chain().any(|cause| {
        let store = cause.downcast_ref::<raft_store::Error>();
        let api = cause.downcast_ref::<kube::Error>();
        matches!(
            store,
            Some(NoLeader | Timeout | TimeoutConnectionLost | TimeoutLeaderFail)
        ) || matches!(api, Some(kube::Error::Api(status)) if status.code >= 500)
    });
    if !is_unavailable {
        return error;
    }
    let causes = super::output::chain(&error);
    anyhow::anyhow!("{causes}. The store may have no quorum: run `trireme status`")
}

/// The code of a process that ends with this error.
pub(crate) fn code(error: &anyhow::Error) -> u8 {
    if let Some(said) = error.downcast_ref::<Said>() {
        return said.code;
    }
    let found = error.chain().find_map(|cause| {
        if cause.is::<ConfigError>()
            || matches!(
                cause.downcast_ref::<MasterError>(),
                Some(MasterError::Rejected(_))
            )
        {
            return Some(SETTINGS);
        }
        let stopped = cause.downcast_ref::<Stopped>().map(|stopped| stopped.kind);
        let kind = stopped.or_else(|| Some(cause.downcast_ref::<StartError>()?.kind()));
        kind.map(code_of)
    });
    // No unit restarts after the other codes, and any file may be unreadable for a moment.
    let may_pass = error
        .chain()
        .any(|cause| seams::names_passing_error(&cause.to_string()));
    found.filter(|_| !may_pass).unwrap_or(FAILED)
}

fn code_of(kind: FailureKind) -> u8 {
    match kind {
        FailureKind::Passing => FAILED,
        FailureKind::Settings => SETTINGS,
        FailureKind::Directory => DIRECTORY,
        FailureKind::Removed => REMOVED,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_unreadable_for_a_moment_prevents_no_restart() {
        let code_for = |errno| {
            let cause = io::Error::from_raw_os_error(errno);
            code(&StartError::Config(format!("cannot read peer.key: {cause}")).into())
        };
        assert_eq!(code_for(nix::libc::ENOENT), SETTINGS);
        assert_eq!(code_for(nix::libc::EIO), FAILED);
        assert_eq!(code_for(nix::libc::EMFILE), FAILED);
    }

    #[test]
    fn sudo_is_suggested_only_where_it_helps() {
        let denied = "cannot create /etc/trireme: Permission denied (os error 13)";
        assert!(message(denied, false).contains("sudo"));
        assert!(!message(denied, true).contains("sudo"));
        assert!(!message("etcdserver: permission denied", false).contains("sudo"));
    }

    #[test]
    fn status_is_suggested_for_an_outage_but_not_for_a_rejection() {
        let suggests = |error: anyhow::Error| {
            let text = suggest_status(error.context("cannot do it")).to_string();
            text.contains("trireme status")
        };
        let api = |code: u16| {
            let status = serde_json::json!({"status": "Failure", "code": code});
            kube::Error::Api(serde_json::from_value(status).unwrap())
        };
        assert!(suggests(raft_store::Error::Timeout.into()));
        assert!(suggests(api(504).into()));
        assert!(!suggests(raft_store::Error::MemberNotFound.into()));
        assert!(!suggests(api(403).into()));
    }

    #[test]
    fn a_code_survives_its_context() {
        let start = |error: StartError| anyhow::Error::new(error).context("did not start");
        assert_eq!(code(&start(StartError::Config("no".into()))), SETTINGS);
        let damaged = start(StartError::Directory("damaged".into()));
        assert_eq!(code(&damaged), DIRECTORY);
        assert_eq!(code(&Said::mark(damaged)), DIRECTORY);
        let removed = Stopped {
            kind: FailureKind::Removed,
            reason: "removed".into(),
            needs_restart: false,
        };
        assert_eq!(code(&removed.into()), REMOVED);
        assert_eq!(code(&start(StartError::InUse("by another".into()))), FAILED);
        assert_eq!(code(&anyhow::anyhow!("anything else")), FAILED);
    }
}
