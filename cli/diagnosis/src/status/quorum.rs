//! Whether the store has a quorum, as far as this machine can tell, and the remedy if not. No IO.
//!
//! A voter that refuses connections is stopped. A silent one may be serving on the other side of a partition, so the
//! quorum is only called lost if the silent voters are too few to form one.

use std::path::Path;

use serde::Serialize;

/// What this machine observed of a voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contact {
    /// It served a linearizable read, which proves a quorum.
    Serving,
    /// It names a leader but served no read: it is slow, or has not noticed a loss yet.
    Following,
    /// It responds and names no leader, or one that commits nothing.
    Leaderless,
    /// Only its peers reach it, as with a witness.
    Indirect,
    /// Its machine refuses the connection.
    Stopped,
    /// It does not respond.
    Silent,
}

/// A voting member of the store.
#[derive(Debug)]
pub struct Voter {
    /// Its name in messages.
    pub name: String,
    /// How it responded.
    pub contact: Contact,
}

/// Whether a majority serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum State {
    /// A majority has a leader.
    Held,
    /// A majority runs, without a leader.
    NoLeader,
    /// No majority can be serving anywhere.
    Lost,
    /// Lost, or on the other side of a partition.
    Unreachable,
    /// Nothing responds.
    Unknown,
}

/// The state, with its evidence and the remedy.
#[derive(Debug, Serialize)]
pub struct Quorum {
    /// The conclusion.
    pub state: State,
    /// The counts are `None` if no member responds.
    voters: Option<usize>,
    up: Option<usize>,
    /// The cluster has two histories.
    split: bool,
    /// The conclusion and the counts, on one line.
    #[serde(skip)]
    pub summary: String,
    #[serde(skip)]
    pub(super) advice: Vec<String>,
}

const START: &str = "on a master: systemctl start trireme-server";
const EFFECT: &str =
    "Running pods keep running, but nothing can be changed or rescheduled without a quorum.";
const SPLIT: &str = "A recovery splits the cluster if the other members still run.";
const RECOVER: &str = "Only if a majority is lost for good: stop all surviving members and run `trireme recover` once, \
                       with all their data directories (by default /var/lib/trireme/store). The latest writes may be lost. \
                       See docs/operate/lost-masters.md#the-majority-is-lost.";
/// A part of [`RECOVER`].
const DATA_DIR: &str = "by default /var/lib/trireme/store";
const CHOOSE: &str = "Compare the two sites, and run `trireme region takeover --accept-data-loss` at the one to keep. The other \
                      sets its data aside and rejoins, without its writes since the takeover.";
const CHOOSE_OVER_ORIGINAL: &str = "To keep that cluster, stop and reset this one. To keep this one, run \
                                    `trireme region takeover --accept-data-loss` here, which stops the other for good.";

impl Quorum {
    /// `is_proven`: some member, perhaps a learner, served a linearizable read.
    pub fn of_voters(voters: &[Voter], is_proven: bool) -> Quorum {
        use Contact::{Following, Indirect, Leaderless, Serving, Silent, Stopped};
        let named = |contacts: &[Contact]| {
            let matching = voters.iter().filter(|one| contacts.contains(&one.contact));
            Vec::from_iter(matching.map(|one| one.name.as_str()))
        };
        let (all, majority) = (voters.len(), voters.len() / 2 + 1);
        let up = all - named(&[Stopped, Silent]).len();
        let count = format!("{up} of {all} voters up, {majority} needed");
        let line = |label: &str, contact, remedy: &str| {
            let names = named(&[contact]).join(", ");
            (!names.is_empty()).then(|| format!("{label}: {names}. {remedy}"))
        };
        let mut advice = Vec::from_iter(line(
            "Not running",
            Stopped,
            &format!("Start each ({START})."),
        ));
        advice.extend(line(
            "Not responding",
            Silent,
            "Check the power, network and clock of each.",
        ));

        let (state, summary) = if is_proven || named(&[Serving, Following]).len() >= majority {
            advice.extend(line(
                "Cut off from the quorum",
                Leaderless,
                "Check the log and the peer port of each.",
            ));
            // Members were asked one after the other, and some have started meanwhile.
            let count = if up < majority {
                format!("only {up} of {all} voters responded")
            } else {
                count
            };
            (State::Held, format!("the store has a quorum ({count})"))
        } else if named(&[Indirect, Silent]).len() >= majority {
            advice.push(format!(
                "Either the quorum is lost, or this machine is cut off from it. Run `trireme status` on {} to tell which.",
                named(&[Indirect, Silent]).join(" or ")
            ));
            advice.extend([EFFECT.into(), SPLIT.into(), RECOVER.into()]);
            (
                State::Unreachable,
                format!("no quorum is reachable from this machine ({count})"),
            )
        } else if up >= majority {
            advice.push(
                "An election takes seconds. If this lasts, check the peer port and the MTU between the members, their disks and their logs."
                    .into(),
            );
            (
                State::NoLeader,
                format!(
                    "the store has no quorum: enough voters run, but without a leader ({count})"
                ),
            )
        } else {
            advice.extend([EFFECT.into(), RECOVER.into()]);
            (
                State::Lost,
                format!("the store has lost its quorum ({count})"),
            )
        };
        Quorum {
            state,
            voters: Some(all),
            up: Some(up),
            split: false,
            summary,
            advice,
        }
    }

    /// Without a quorum, recommends a takeover ahead of the offline recovery.
    pub fn recommend_takeover(&mut self, remedy: &str) {
        if self.state != State::Held {
            let at = self
                .advice
                .iter()
                .position(|line| line == SPLIT || line == RECOVER);
            self.advice
                .insert(at.unwrap_or(self.advice.len()), remedy.into());
        }
    }

    /// Adapts the advice to the local cluster in `dir`, which has no systemd units.
    pub fn mark_local(&mut self, dir: &Path) {
        let start = format!("trireme dev start NAME --data {}", dir.display());
        let data = format!("below {}", dir.display());
        for line in &mut self.advice {
            *line = line.replace(START, &start).replace(DATA_DIR, &data);
        }
    }

    /// The cluster has two histories, and accepts no writes although it may have a leader. The other one is that of the
    /// cluster `original`, or else of the other site.
    pub fn mark_split(&mut self, original: Option<u64>) {
        self.state = State::Lost;
        self.split = true;
        let (cause, advice) = match original {
            Some(original) => (
                format!(
                    "cluster {original:016x} still served when a recovery or restore made this one"
                ),
                CHOOSE_OVER_ORIGINAL,
            ),
            None => ("it has two histories".into(), CHOOSE),
        };
        self.summary = format!("the cluster is split and accepts no writes: {cause}");
        self.advice = vec![advice.into()];
    }

    /// One voter is a choice. Two look redundant, and are not. `published` counts if no member was queried.
    pub fn warning(&self, published: Option<usize>) -> Option<String> {
        (self.voters.or(published) == Some(2)).then(|| {
            "the store has two voters and needs both: join a third master or a witness".into()
        })
    }

    /// For when no member was asked or none responds. `reaches_store` is `None` if no API server responds either;
    /// `stopped` are the store's endpoints that refuse connections.
    pub fn of_api(reaches_store: Option<bool>, stopped: &[&str]) -> Quorum {
        let mut advice = Vec::new();
        if !stopped.is_empty() {
            advice.push(format!(
                "Not running: {}. Start each ({START}). If one exits again, follow the advice in its log.",
                stopped.join(", ")
            ));
        }
        let (state, summary) = match reaches_store {
            Some(true) => (State::Held, "the API reaches a quorum of the store"),
            Some(false) => {
                advice.push(
                    "The quorum is lost, or these servers are cut off from it. Start the masters that are down; \
                     `trireme status` on a master names them."
                        .into(),
                );
                advice.extend([EFFECT.into(), SPLIT.into(), RECOVER.into()]);
                (
                    State::Unreachable,
                    "no API server that responds reaches a quorum of the store",
                )
            }
            None => {
                advice.push(
                    "The cause may be on this machine: see the errors below, and run `trireme status` on another master."
                        .into(),
                );
                (
                    State::Unknown,
                    "no server could be queried, so it is unknown whether the store has a quorum",
                )
            }
        };
        Quorum {
            state,
            voters: None,
            up: None,
            split: false,
            summary: summary.into(),
            advice,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Contact::*;
    use super::*;

    fn quorum(contacts: &[Contact]) -> Quorum {
        let voters = contacts.iter().zip('a'..).map(|(&contact, name)| Voter {
            name: name.to_string(),
            contact,
        });
        Quorum::of_voters(&Vec::from_iter(voters), contacts.contains(&Serving))
    }

    #[test]
    fn a_quorum_is_lost_only_if_no_majority_can_serve_elsewhere() {
        let cases: [(&[Contact], State); 11] = [
            (&[Serving, Silent, Indirect], State::Held),
            (&[Following, Following, Stopped], State::Held),
            (&[Leaderless, Stopped, Stopped], State::Lost),
            (&[Following, Stopped, Stopped], State::Lost),
            (&[Leaderless, Stopped, Silent], State::Lost),
            (&[Leaderless, Silent], State::Lost),
            (&[Leaderless, Silent, Silent], State::Unreachable),
            (&[Leaderless, Silent, Indirect], State::Unreachable),
            (
                &[Leaderless, Leaderless, Silent, Silent, Silent],
                State::Unreachable,
            ),
            (&[Leaderless, Leaderless, Stopped], State::NoLeader),
            (&[Leaderless, Stopped, Indirect], State::NoLeader),
        ];
        for (contacts, state) in cases {
            let quorum = quorum(contacts);
            assert_eq!(quorum.state, state, "{contacts:?}");
            let warns = quorum.advice.iter().any(|line| line == SPLIT);
            assert_eq!(warns, state == State::Unreachable, "{contacts:?}");
            let may_recover = matches!(state, State::Lost | State::Unreachable);
            assert_eq!(
                quorum.advice.concat().contains("trireme recover"),
                may_recover,
                "{contacts:?}"
            );
        }
    }

    #[test]
    fn a_takeover_comes_before_a_recovery() {
        let mut lost = quorum(&[Leaderless, Silent]);
        lost.recommend_takeover("take over");
        assert_eq!(lost.advice[1..], [EFFECT, "take over", RECOVER]);
        let mut held = quorum(&[Serving, Serving]);
        held.recommend_takeover("take over");
        assert!(held.advice.is_empty());
    }

    #[test]
    fn a_local_cluster_gets_no_advice_for_installed_masters() {
        let lost = quorum(&[Leaderless, Stopped, Stopped]);
        for mut local in [lost, Quorum::of_api(Some(false), &["a"])] {
            local.mark_local(Path::new("/x"));
            let advice = local.advice.concat();
            assert!(advice.contains("dev start NAME --data /x"), "{advice}");
            assert!(!advice.contains("systemctl"), "{advice}");
            assert!(!advice.contains("/var/lib"), "{advice}");
        }
    }

    #[test]
    fn a_split_is_a_failure_despite_a_leader() {
        let mut split = quorum(&[Serving]);
        split.mark_split(None);
        assert_eq!(split.state, State::Lost);
        assert_eq!(split.advice, [CHOOSE]);
    }

    #[test]
    fn a_member_outside_the_quorum_is_named() {
        let advice = quorum(&[Serving, Leaderless, Serving]).advice;
        assert!(
            advice[0].starts_with("Cut off from the quorum: b."),
            "{advice:?}"
        );
    }
}
