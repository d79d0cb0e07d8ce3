//! A model of two sites with one master each, a third machine and a backup target. It calls the shipped decisions.
//!
//! - `world`: the state, with Raft reduced to what the decisions see; `acts`: what faults, members and operators do.
//!
//! Faults and operators' commands are bounded by a budget. What members do by themselves is not.

mod acts;
mod world;

use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::acts::Act;
use crate::world::World;

const NO_SPLIT_WITHOUT_OPERATOR: &str = "two sides commit only after an operator's command";
const NO_LOSS_WITHOUT_OPERATOR: &str = "a side lacks writes only after an operator's command";
const TARGET_ENDS_SPLIT: &str = "at most one side commits once all have used the target";
const CONTACT_ENDS_SPLIT: &str = "at most one side commits once either has reached the other";
const REPLACED_TAKES_NO_OVER: &str = "a replaced cluster gets no grant";
const DRILL_STOPS_NOTHING: &str = "a restore elsewhere stops no cluster that keeps its quorum";
const NO_HALT_WITHOUT_OPERATOR: &str = "no member halts or stops without an operator's command";
const DATA_STAYS: &str = "data is set aside only if an operator said so";
const CHOICE_SERVES: &str = "the operator's last choice goes on";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Rules {
    Current,
    /// Release 0.3.0 with an arbiter: the target has only grants, and a recovered member tells the old ones nothing.
    GrantsOnly,
    /// Release 0.3.0 with a machine provider: a site takes over while the other is reported as off.
    Provider,
    /// Planted: voters do not publish which log they use.
    UnpublishedArbiter,
}

struct Sites {
    rules: Rules,
    budget: u8,
    /// The faults and commands that may occur.
    allows: fn(Act) -> bool,
}

impl Model for Sites {
    type State = World;
    type Action = Act;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(self.rules, self.budget)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Act>) {
        let is_allowed = |act: &Act| act.cost() == 0 || (world.budget > 0 && (self.allows)(*act));
        actions.extend(Act::all().filter(|act| is_allowed(act) && world.may_do(*act)));
    }

    fn next_state(&self, world: &World, act: Act) -> Option<World> {
        world.after(act).filter(|next| next != world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = safety();
        properties.extend(coverage());
        properties
    }
}

fn safety() -> Vec<Property<Sites>> {
    vec![
        Property::always(NO_SPLIT_WITHOUT_OPERATOR, |_, world: &World| {
            world.has_operator_acted() || world.sides().len() <= 1
        }),
        Property::always(NO_LOSS_WITHOUT_OPERATOR, |_, world: &World| {
            let mut sides = world.sides().into_iter();
            world.has_operator_acted() || sides.all(|side| world.has_all_writes(side))
        }),
        Property::always(NO_HALT_WITHOUT_OPERATOR, |_, world: &World| {
            world.has_operator_acted() || !world.members.iter().any(|one| one.is_held())
        }),
        Property::always(TARGET_ENDS_SPLIT, |_, world: &World| {
            let is_split = world.sides().len() > 1 && world.shares_target();
            !is_split || world.settled_by_target().sides().len() <= 1
        }),
        Property::always(CONTACT_ENDS_SPLIT, |_, world: &World| {
            let mut outcomes = world.settled_by_contact();
            // Raft's own checks find an old disk on contact.
            world.seen.rolled_back_quorum || outcomes.all(|world| world.sides().len() <= 1)
        }),
        Property::always(REPLACED_TAKES_NO_OVER, |_, world: &World| {
            !world.seen.granted_when_replaced
        }),
        Property::always(DRILL_STOPS_NOTHING, |_, world: &World| {
            !world.seen.only_drill || !world.settled_by_target().sites().any(|one| one.is_held())
        }),
        Property::always(DATA_STAYS, |_, world: &World| {
            !world.seen.followed || world.seen.chosen.is_some()
        }),
        Property::always(CHOICE_SERVES, |_, world: &World| {
            let chosen = world.seen.chosen.filter(|_| world.seen.is_choice_last);
            chosen.is_none_or(|at| !world.settled_by_target().members[at].is_stopped())
        }),
    ]
}

fn coverage() -> Vec<Property<Sites>> {
    vec![
        Property::sometimes("a site takes over by itself", |_, world: &World| {
            !world.has_operator_acted() && world.sites().any(|one| one.has_taken_over())
        }),
        Property::sometimes("a grant lapses", |_, world: &World| {
            let mut sites = world.sites();
            !world.has_operator_acted() && sites.any(|one| !one.view.own.outlived.is_empty())
        }),
        Property::sometimes("both sites halt", |_, world: &World| {
            world.sites().all(|one| one.has_halted)
        }),
        Property::sometimes("a copy halts", |_, world: &World| {
            world.seen.only_drill && world.members[world::ELSEWHERE].has_halted
        }),
        Property::sometimes("an old member stops", |_, world: &World| {
            world.sites().any(|one| one.is_stopped())
        }),
        Property::sometimes("a member follows", |_, world: &World| world.seen.followed),
    ]
}

fn assert_holds(budget: u8, allows: fn(Act) -> bool) -> impl Checker<Sites> {
    let model = Sites {
        rules: Rules::Current,
        budget,
        allows,
    };
    let checker = model.checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    for property in safety() {
        let path = checker.discovery(property.name);
        let acts = path.map(|path| path.into_actions());
        assert_eq!(acts, None, "{}", property.name);
    }
    checker
}

fn assert_finds(rules: Rules, violated: &'static str, allows: fn(Act) -> bool) {
    let model = Sites {
        rules,
        budget: 3,
        allows,
    };
    let found = HasDiscoveries::AllOf([violated].into());
    let checker = model.checker().finish_when(found).spawn_bfs().join();
    let path = checker.assert_any_discovery(violated);
    println!("{rules:?} breaks `{violated}`: {:?}", path.into_actions());
}

#[test]
fn the_rules_hold_for_two_faults_or_commands() {
    assert_holds(2, |_| true).assert_properties();
}

#[test]
fn a_site_that_is_a_quorum_on_an_old_disk_stops_at_the_target() {
    let allows = |act| matches!(act, Act::Crash(_) | Act::CopyDisk(1));
    assert_holds(3, allows).assert_any_discovery("an old member stops");
}

#[test]
#[ignore = "takes a quarter of an hour: make soak"]
fn soak_the_rules_hold_for_three_faults_or_commands() {
    assert_holds(3, |_| true).assert_properties();
}

#[test]
fn grants_alone_let_a_replaced_cluster_take_over() {
    let allows = |act| matches!(act, Act::Crash(_) | Act::Restore);
    assert_finds(Rules::GrantsOnly, REPLACED_TAKES_NO_OVER, allows);
}

#[test]
fn grants_alone_let_a_forced_and_a_granted_site_both_go_on() {
    let allows = |act| matches!(act, Act::Cut | Act::Force(_));
    assert_finds(Rules::GrantsOnly, TARGET_ENDS_SPLIT, allows);
}

#[test]
fn an_old_majority_goes_on_unless_its_successor_tells_it() {
    assert_finds(Rules::GrantsOnly, CONTACT_ENDS_SPLIT, |act| {
        act == Act::Restore
    });
}

#[test]
fn a_machine_provider_loses_the_writes_of_a_suspension() {
    let allows = |act| matches!(act, Act::Suspend(_) | Act::Crash(_));
    assert_finds(Rules::Provider, NO_LOSS_WITHOUT_OPERATOR, allows);
    assert_finds(Rules::Provider, NO_SPLIT_WITHOUT_OPERATOR, allows);
}

#[test]
fn sites_with_different_buckets_split_unless_they_publish_them() {
    let allows = |act| matches!(act, Act::Cut | Act::ChangeBucket(0));
    assert_finds(Rules::UnpublishedArbiter, NO_SPLIT_WITHOUT_OPERATOR, allows);
}
