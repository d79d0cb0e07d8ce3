//! For how long one leader has seen each member up or down without interruption.

use std::collections::BTreeMap;
use std::time::Duration;

/// The most that one sample counts for. A leader that was frozen has observed nothing meanwhile.
const SAMPLE_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Up(Duration),
    Down(Duration),
}

#[derive(Default)]
pub(super) struct Liveness {
    term: u64,
    states: BTreeMap<u64, State>,
}

impl Liveness {
    /// Adds a sample of whether each member is up, taken `elapsed` after the previous one.
    pub(super) fn sample(
        &mut self,
        term: u64,
        elapsed: Duration,
        members: impl IntoIterator<Item = (u64, bool)>,
    ) {
        let elapsed = elapsed.min(SAMPLE_MAX);
        let states = members.into_iter().map(|(id, is_up)| {
            let state = match (self.of(id).filter(|_| term == self.term), is_up) {
                (Some(State::Up(time)), true) => State::Up(time + elapsed),
                (Some(State::Down(time)), false) => State::Down(time + elapsed),
                (_, true) => State::Up(Duration::ZERO),
                (_, false) => State::Down(Duration::ZERO),
            };
            (id, state)
        });
        *self = Liveness {
            term,
            states: states.collect(),
        };
    }

    pub(super) fn of(&self, id: u64) -> Option<State> {
        self.states.get(&id).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_uninterrupted_observed_silence_of_one_term_counts() {
        let mut liveness = Liveness::default();
        let down = |seconds| State::Down(Duration::from_secs(seconds));
        for (term, seconds, is_up, expected) in [
            (1, 1, false, down(0)),
            (1, 1, false, down(1)),
            (1, 3600, false, down(3)),
            (1, 1, true, State::Up(Duration::ZERO)),
            (1, 1, false, down(0)),
            (1, 1, false, down(1)),
            (3, 1, false, down(0)),
        ] {
            liveness.sample(term, Duration::from_secs(seconds), [(7, is_up)]);
            assert_eq!(liveness.of(7), Some(expected));
        }
    }
}
