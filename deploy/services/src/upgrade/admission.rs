//! A member's own check of a rollout's signature. Whoever wrote the record may have skipped the command's.

use deploy::config::PublicKeys;
use seams::error_chain;
use upgrader::{Action, Machine, Order, Report, Rollout, Signature, SignatureError, State};

/// Whether this member lets an open rollout proceed: on its machine, and on those that it gives orders and packages.
#[derive(Default)]
pub(super) struct Admission {
    rejection: Option<String>,
}

impl Admission {
    /// `signature` is called only if one is needed.
    pub(super) fn of(
        rollout: &Rollout,
        keys: &PublicKeys,
        signature: impl FnOnce() -> Result<Signature, SignatureError>,
    ) -> Admission {
        let verified = match keys.is_empty() || !rollout.is_open() {
            true => Ok(()),
            false => signature().and_then(|one| one.verify(keys, &rollout.package.sha256)),
        };
        Admission {
            rejection: verified.err().map(|error| error_chain(&error)),
        }
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.rejection.is_none()
    }

    /// A machine of any release downloads nothing for a cancelled order.
    pub(super) fn order(&self, rollout: &Rollout, machine: &Machine) -> Order {
        let mut order = rollout.order(machine);
        if !self.is_admitted() {
            order.action = Action::Cancel;
        }
        order
    }

    /// The response to [`Admission::order`], with the reason for the cancellation.
    pub(super) fn report(&self, mut report: Report) -> Report {
        if let (State::Cancelled, Some(why)) = (&report.state, &self.rejection) {
            report.state = State::Unable(why.clone());
        }
        report
    }
}
