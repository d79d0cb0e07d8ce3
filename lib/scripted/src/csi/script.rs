//! The faults of a driver. A crash at an exact point is a hang there, followed by a kill of the driver or its caller.

use std::sync::{Arc, Mutex};

use seams::lock;
use tokio::sync::watch;
use tonic::{Code, Status};

use super::Call;

/// A point in a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// Before it takes effect.
    Before,
    /// Between its effect and its response.
    After,
}

/// The fault injected into a trapped call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// It waits until the trap is dropped.
    Hang(Moment),
    /// It returns this error.
    Fail(Moment, Code),
    /// It does nothing and reports success, with invalid values if the response has any.
    Nonsense,
}

/// A fault that lasts until this is dropped.
#[must_use]
pub struct Trap(watch::Receiver<u32>);

impl Trap {
    /// The number of calls that it has caught.
    pub fn hits(&self) -> u32 {
        *self.0.borrow()
    }

    /// Waits for the first hit, or for the end of the driver.
    pub async fn sprung(&mut self) {
        let _ = self.0.wait_for(|hits| *hits > 0).await;
    }
}

struct Rule {
    calls: Vec<Call>,
    volume: Option<String>,
    action: Action,
    /// Closed when the trap is dropped.
    hits: watch::Sender<u32>,
}

/// The traps of one driver, which outlast its restarts. The oldest one that matches a call applies.
#[derive(Clone, Default)]
pub(super) struct Script(Arc<Mutex<Vec<Arc<Rule>>>>);

impl Script {
    pub(super) fn trap(&self, calls: &[Call], volume: Option<&str>, action: Action) -> Trap {
        let (hits, receiver) = watch::channel(0);
        let (calls, volume) = (calls.to_vec(), volume.map(String::from));
        lock(&self.0).push(Arc::new(Rule {
            calls,
            volume,
            action,
            hits,
        }));
        Trap(receiver)
    }

    /// Runs a call under its trap, if it has one.
    pub(super) async fn run<T>(
        &self,
        call: Call,
        volume: &str,
        nonsense: T,
        effect: impl FnOnce() -> Result<T, Status>,
    ) -> Result<T, Status> {
        let Some(rule) = self.find(call, volume) else {
            return effect();
        };
        match rule.action {
            Action::Nonsense => rule.spring().await.map(|()| nonsense),
            Action::Hang(Moment::Before) | Action::Fail(Moment::Before, _) => {
                rule.spring().await.and_then(|()| effect())
            }
            Action::Hang(Moment::After) | Action::Fail(Moment::After, _) => {
                let response = effect()?;
                rule.spring().await.map(|()| response)
            }
        }
    }

    fn find(&self, call: Call, volume: &str) -> Option<Arc<Rule>> {
        let mut rules = lock(&self.0);
        rules.retain(|rule| !rule.hits.is_closed());
        let applies = |rule: &&Arc<Rule>| {
            rule.calls.contains(&call) && rule.volume.as_ref().is_none_or(|own| own == volume)
        };
        rules.iter().find(applies).cloned()
    }
}

impl Rule {
    async fn spring(&self) -> Result<(), Status> {
        self.hits.send_modify(|hits| *hits += 1);
        match self.action {
            Action::Fail(_, code) => return Err(Status::new(code, "scripted failure")),
            Action::Hang(_) => self.hits.closed().await,
            Action::Nonsense => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_trap_acts_at_its_moment_until_it_is_dropped() {
        use Moment::{After, Before};
        for (action, is_applied, response) in [
            (Action::Hang(Before), false, None),
            (Action::Hang(After), true, None),
            (
                Action::Fail(Before, Code::Aborted),
                false,
                Some(Err(Code::Aborted)),
            ),
            (
                Action::Fail(After, Code::Aborted),
                true,
                Some(Err(Code::Aborted)),
            ),
            (Action::Nonsense, false, Some(Ok("nonsense"))),
        ] {
            let (script, applied) = (Script::default(), Cell::new(false));
            let effect = || {
                applied.set(true);
                Ok("done")
            };
            let run = |call, volume: &'static str| {
                let running = script.run(call, volume, "nonsense", effect);
                running.map(|result| result.map_err(|status| status.code()))
            };
            let trap = script.trap(&[Call::Stage], Some("a"), action);
            let mut trapped = pin!(run(Call::Stage, "a"));
            assert_eq!(trapped.as_mut().now_or_never(), response, "{action:?}");
            assert_eq!((applied.get(), trap.hits()), (is_applied, 1), "{action:?}");
            assert_eq!(run(Call::Stage, "b").now_or_never(), Some(Ok("done")));
            assert_eq!(run(Call::Publish, "a").now_or_never(), Some(Ok("done")));
            drop(trap);
            assert_eq!(run(Call::Stage, "a").now_or_never(), Some(Ok("done")));
            assert!(response.is_some() || trapped.now_or_never() == Some(Ok("done")));
        }
    }
}
