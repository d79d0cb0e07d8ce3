//! The durable state of this machine's last installation. The agent creates it, and only the installer advances it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tokio::fs;

use crate::error::failed;
use crate::installation::Installation;
use crate::workspace::ROOT;
use crate::{Error, FORMAT, Order, Result, State, host};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Journal {
    format: u32,
    pub(crate) order: Order,
    pub(crate) installation: Installation,
    /// How often the installer began to try the program.
    pub(crate) attempts: u32,
    pub(crate) step: Step,
}

/// Each step can be repeated from its beginning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Step {
    /// Replace the executable, restart, and wait for readiness.
    Try,
    /// Install the rest of the package.
    Complete,
    /// Return to the previous executable, for this reason.
    RollBack(String),
    /// The end, with the state to report.
    Ended(State),
}

impl Journal {
    pub(crate) fn new(order: Order, installation: Installation) -> Journal {
        Journal {
            format: FORMAT,
            order,
            installation,
            attempts: 0,
            step: Step::Try,
        }
    }

    pub(crate) async fn read() -> Result<Option<Journal>> {
        match fs::read(path()).await {
            Ok(bytes) => Journal::decode(&bytes).map(Some),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed("read", &path())(error)),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Journal> {
        match serde_json::from_slice::<Journal>(bytes) {
            Ok(journal) if journal.format == FORMAT => Ok(journal),
            Ok(_) => Err(Error::Format("the journal of the last installation")),
            Err(error) => Err(failed("read", &path())(error.into())),
        }
    }

    pub(crate) async fn write(&self) -> Result<()> {
        let bytes =
            serde_json::to_vec(self).map_err(|error| failed("write", &path())(error.into()))?;
        host::write(&path(), &bytes).await
    }

    pub(crate) async fn remove() -> Result<()> {
        fs::remove_file(path())
            .await
            .map_err(failed("remove", &path()))
    }

    pub(crate) fn is_open(&self) -> bool {
        !matches!(self.step, Step::Ended(_))
    }

    pub(crate) fn state(&self) -> State {
        match &self.step {
            Step::Try | Step::Complete => State::Installing,
            Step::RollBack(why) => State::RollingBack(why.clone()),
            Step::Ended(state) => state.clone(),
        }
    }
}

fn path() -> PathBuf {
    Path::new(ROOT).join("journal.json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read() {
        let text = r#"{"format": 1, "attempts": 1, "step": {"ended": "upgraded"},
            "order": {"rollout": 7, "action": "install", "readyTimeoutSeconds": 120,
                "package": {"kind": "tarball", "bytes": 9, "sha256": "aa", "programSha256": "bb", "architecture": "x86_64",
                    "description": {"release": "0.2.0", "formatLevel": 3, "rolloutFormats": [1]}}},
            "installation": {"program": "/usr/bin/trireme", "owner": {"role": "server", "config": "/s.yaml"},
                "node": {"role": "node", "config": "/n.yaml"}}}"#;
        assert_eq!(
            Journal::decode(text.as_bytes()).unwrap().state(),
            State::Upgraded
        );
        assert!(Journal::decode(text.replacen('1', "2", 1).as_bytes()).is_err());
    }
}
