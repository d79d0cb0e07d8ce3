//! Who cannot win an election begins none; simulated, so that many timeouts pass in no time.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use turmoil::Sim;

use crate::slow_disks::simulated_member;
use crate::support::PATIENCE;

/// Ten of the longest election timeouts.
const A_WHILE: Duration = Duration::from_secs(3);

/// What a member knows, for the test outside of its host.
#[derive(Clone, Copy, Default)]
struct View {
    term: u64,
    leader: Option<u64>,
    leads: bool,
}

async fn live(at: usize, views: Rc<[Cell<View>; 3]>) -> turmoil::Result {
    let (member, _) = simulated_member(at as u64).await?;
    loop {
        views[at].set(View {
            term: member.term(),
            leader: member.leader(),
            leads: member.is_leader(),
        });
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Runs for [`A_WHILE`], and then until a state is reached.
fn run(sim: &mut Sim<'_>, what: &str, reached: impl Fn() -> bool) {
    let begun = sim.elapsed();
    while sim.elapsed() < begun + A_WHILE || !reached() {
        assert!(sim.elapsed() < begun + PATIENCE, "waited for {what}");
        sim.step().expect("the members run");
    }
}

#[test]
fn simulation_a_member_that_is_cut_off_does_not_raise_its_term() {
    let mut sim = turmoil::Builder::new()
        .rng_seed(1)
        .simulation_duration(Duration::from_secs(600))
        .max_message_latency(Duration::from_millis(2))
        .tcp_capacity(1 << 16)
        .build();
    let host = |at: usize| format!("m{}", at % 3);
    let views = Rc::<[Cell<View>; 3]>::default();
    for at in 0..3 {
        let views = views.clone();
        sim.host(host(at), move || live(at, views.clone()));
    }
    let terms = || [0, 1, 2].map(|at| views[at].get().term);
    let is_led = |at: usize| views[at].get().leader.is_some();
    run(&mut sim, "a leader", || (0..3).all(is_led));
    let before = terms();

    let follower = views.iter().position(|view| !view.get().leads).unwrap();
    sim.hold(host(follower), host(follower + 1));
    sim.hold(host(follower), host(follower + 2));
    run(&mut sim, "the leader to be missed", || !is_led(follower));
    assert_eq!(terms(), before, "while a follower is cut off");

    sim.release(host(follower), host(follower + 1));
    sim.release(host(follower), host(follower + 2));
    run(&mut sim, "the follower's return", || (0..3).all(is_led));
    assert_eq!(terms(), before, "its return costs no election");

    for at in 0..3 {
        sim.hold(host(at), host(at + 1));
    }
    run(&mut sim, "no leader", || !(0..3).any(is_led));
    assert_eq!(terms(), before, "while each member is alone");
    for at in 0..3 {
        sim.crash(host(at));
    }
}
