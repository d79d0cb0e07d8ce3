//! Stories and properties of the queue.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures::FutureExt;
use proptest::prelude::*;
use seams::{Rng, SeededRng};
use tokio::time::{advance, timeout};

use super::*;

fn queue() -> Queue<u8> {
    Queue::new("test", Arc::new(SeededRng::new(1)))
}

/// The key that can be had without waiting.
fn now(queue: &Queue<u8>) -> Option<u8> {
    queue.next().now_or_never().flatten()
}

#[tokio::test(start_paused = true)]
async fn only_a_key_that_is_due_counts_as_waiting() {
    let (queue, minute) = (queue(), Duration::from_secs(60));
    queue.add(1);
    queue.add_after(2, minute * 2);
    advance(minute).await;
    assert_eq!(queue.longest_wait(), minute);
    assert_eq!(now(&queue), Some(1));
    assert_eq!(queue.longest_wait(), Duration::ZERO);
    advance(minute * 3).await;
    assert_eq!(queue.longest_wait(), minute * 2);
}

#[tokio::test(start_paused = true)]
async fn a_key_waits_once_and_has_one_worker() {
    let queue = queue();
    for key in [1, 2, 1, 3] {
        queue.add(key);
    }
    assert_eq!((now(&queue), now(&queue)), (Some(1), Some(2)));
    queue.add(1);
    assert_eq!((now(&queue), now(&queue)), (Some(3), None));
    queue.done(&1);
    assert_eq!(now(&queue), Some(1));
    queue.done(&1);
    assert_eq!(now(&queue), None);
    queue.done(&2);
    queue.repeat_running();
    assert_eq!(now(&queue), None);
    queue.done(&3);
    assert_eq!((now(&queue), now(&queue)), (Some(3), None));
}

#[tokio::test(start_paused = true)]
async fn later_is_later_and_the_earliest_counts() {
    let queue = queue();
    let second = Duration::from_secs(1);
    queue.add_after(1, 10 * second);
    queue.add_after(1, 2 * second);
    queue.add_after(1, 5 * second);
    assert_eq!(now(&queue), None);
    let start = Instant::now();
    assert_eq!(queue.next().await, Some(1));
    assert!((2 * second..3 * second).contains(&start.elapsed()));
    queue.done(&1);
    assert!(timeout(60 * second, queue.next()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn failures_wait_ever_longer() {
    let queue = queue();
    let mut waits = Vec::new();
    for _ in 0..25 {
        queue.retry(1);
        let start = Instant::now();
        assert_eq!(queue.next().await, Some(1));
        waits.push(start.elapsed().as_millis());
        queue.done(&1);
    }
    assert!((5..=8).contains(&waits[0]), "{waits:?}");
    assert!(
        (5 << 10..=(5 << 10) * 3 / 2).contains(&waits[10]),
        "{waits:?}"
    );
    assert!((1_000_000..=1_500_000).contains(&waits[24]), "{waits:?}");
    queue.forget(&1);
    assert_eq!(queue.failures(&1), 0);

    let waits = (Duration::from_secs(1), Duration::from_secs(60));
    let queue = Queue::with_wait("test", Arc::new(SeededRng::new(1)), waits);
    for longest in [2, 3, 6, 12, 24, 48, 90, 90] {
        queue.retry(1);
        let start = Instant::now();
        assert_eq!(queue.next().await, Some(1));
        let waited = start.elapsed().as_secs();
        assert!((longest / 3..=longest).contains(&waited), "{waited}");
        queue.done(&1);
    }
}

#[tokio::test(start_paused = true)]
async fn many_failures_at_once_pass_one_by_one() {
    let queue = queue();
    for key in 0..150 {
        queue.retry(key);
    }
    advance(Duration::from_secs(1)).await;
    let mut soon = 0;
    while now(&queue).is_some() {
        soon += 1;
    }
    assert!((105..=115).contains(&soon), "{soon}");
}

#[tokio::test(start_paused = true)]
async fn whoever_waits_is_woken_when_it_ends() {
    let queue = queue();
    let waiting = queue.next();
    tokio::pin!(waiting);
    assert!(waiting.as_mut().now_or_never().is_none());
    queue.close();
    assert_eq!(waiting.await, None);
    queue.add(1);
    queue.add_after(1, Duration::from_secs(1));
    assert_eq!(queue.next().await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[allow(clippy::disallowed_methods, reason = "workers of a test")]
async fn workers_get_everything_that_was_added() {
    let queue = queue();
    let worked = Arc::new(Mutex::new(BTreeMap::new()));
    let workers: Vec<_> = (0..4)
        .map(|_| {
            let (queue, worked) = (queue.clone(), worked.clone());
            tokio::spawn(async move {
                while let Some(key) = queue.next().await {
                    *worked.lock().unwrap().entry(key).or_insert(0) += 1;
                    tokio::task::yield_now().await;
                    queue.done(&key);
                }
            })
        })
        .collect();
    for key in 0..200 {
        match key % 2 {
            0 => queue.add(key),
            _ => queue.add_after(key, Duration::from_micros(u64::from(key))),
        }
    }
    let all = async {
        while worked.lock().unwrap().len() < 200 {
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(20), all).await.unwrap();
    queue.close();
    for worker in workers {
        worker.await.unwrap();
    }
}

#[derive(Debug, Clone)]
enum Step {
    Add(u8),
    AddAfter(u8, u64),
    Retry(u8),
    Take,
    Done(usize),
    Wait(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let key = 0u8..4;
    let step = prop_oneof![
        key.clone().prop_map(Step::Add),
        (key.clone(), 1..2000u64).prop_map(|(key, millis)| Step::AddAfter(key, millis)),
        key.prop_map(Step::Retry),
        Just(Step::Take),
        any::<usize>().prop_map(Step::Done),
        (1..3000u64).prop_map(Step::Wait),
    ];
    proptest::collection::vec(step, 1..80)
}

proptest! {
    /// Whatever happens in whatever order: nobody gets a key that another has, and what was added is
    /// worked on afterwards.
    #[test]
    fn nothing_is_lost_and_nothing_is_shared(steps in steps()) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
            let queue = queue();
            let mut held: Vec<u8> = Vec::new();
            let mut owed: BTreeSet<u8> = BTreeSet::new();
            for step in steps {
                match step {
                    Step::Add(key) => {
                        queue.add(key);
                        owed.insert(key);
                    }
                    Step::AddAfter(key, millis) => {
                        queue.add_after(key, Duration::from_millis(millis));
                        owed.insert(key);
                    }
                    Step::Retry(key) => {
                        queue.retry(key);
                        owed.insert(key);
                    }
                    Step::Take => {
                        if let Some(key) = now(&queue) {
                            assert!(!held.contains(&key), "{key} has two workers");
                            assert!(owed.contains(&key), "nobody added {key}");
                            held.push(key);
                        }
                    }
                    Step::Done(at) if !held.is_empty() => {
                        let key = held.swap_remove(at % held.len());
                        queue.done(&key);
                    }
                    Step::Done(_) => {}
                    Step::Wait(millis) => advance(Duration::from_millis(millis)).await,
                }
            }
            let mut worked: BTreeSet<u8> = held.iter().copied().collect();
            for key in held {
                queue.done(&key);
            }
            while let Ok(Some(key)) = timeout(Duration::from_secs(3000), queue.next()).await {
                worked.insert(key);
                queue.done(&key);
            }
            assert!(queue.is_empty());
            assert!(worked.is_subset(&owed));
        });
    }
}

#[tokio::test(start_paused = true)]
async fn changes_overtake_the_sweep_without_starving_it() {
    let queue = queue();
    (100..103).for_each(|key| queue.sweep_lane().add(key));
    for key in [102, 1, 2, 3, 4, 5] {
        queue.add(key);
    }
    let order: Vec<_> = std::iter::from_fn(|| now(&queue)).collect();
    assert_eq!(order, [102, 1, 2, 3, 100, 4, 5, 101]);
}

type Named = (&'static str, u32);

fn shared() -> Queue<Named> {
    Queue::<Named>::new("test", Arc::new(SeededRng::new(1))).shared_by(|key| key.0)
}

fn take(queue: &Queue<Named>) -> Option<Named> {
    tokio::task::unconstrained(queue.next())
        .now_or_never()
        .flatten()
}

#[tokio::test(start_paused = true)]
async fn a_backlog_delays_no_other_namespace() {
    let queue = shared();
    queue.reserve_workers_beyond(2);
    (0..10_000).for_each(|n| queue.add(("flood", n)));
    queue.sweep_lane().add(("flood", 10_000));
    let taken = Vec::from_iter(std::iter::from_fn(|| take(&queue)));
    assert_eq!(taken, [("flood", 0), ("flood", 1)]);
    (0..2).for_each(|n| queue.add(("quiet", n)));
    assert_eq!((take(&queue), take(&queue)), (Some(("quiet", 0)), None));
    queue.done(&("quiet", 0));
    assert_eq!(take(&queue), Some(("quiet", 1)));
}

#[tokio::test(start_paused = true)]
async fn slow_keys_cost_their_namespace_turns_but_not_an_expedited_key() {
    let queue = shared();
    for n in 0..100 {
        queue.add(("slow", n));
        queue.add(("quick", n));
    }
    let work = async |namespace: &str| {
        let key = take(&queue).unwrap();
        assert_eq!(key.0, namespace);
        advance(Duration::from_millis(if key.0 == "slow" {
            1000
        } else {
            10
        }))
        .await;
        queue.done(&key);
    };
    work("slow").await;
    for _ in 0..50 {
        work("quick").await;
    }
    queue.expedite(("slow", 99));
    work("quick").await;
    assert_eq!(take(&queue), Some(("slow", 99)));
    assert!(queue.is_expedited(&("slow", 99)));
    // Expedited again while a worker has it.
    queue.expedite(("slow", 99));
    advance(Duration::from_secs(1)).await;
    queue.done(&("slow", 99));
    work("quick").await;
    assert_eq!(take(&queue), Some(("slow", 99)));
}

#[tokio::test(start_paused = true)]
async fn failures_delay_no_retry_of_another_namespace() {
    let queue = shared();
    (0..10_000).for_each(|n| queue.retry(("failing", n)));
    queue.retry(("quiet", 0));
    advance(FAILURE_WAIT.0 * 2).await;
    assert!(std::iter::from_fn(|| take(&queue)).any(|key| key.0 == "quiet"));
}

/// Runs random steps on the queue and on plain lists. Without `promotes`, the lists have a planted fault.
fn agrees_with_lists(seed: u64, promotes: bool) -> bool {
    let rng = SeededRng::new(seed);
    let queue = queue();
    let mut changes = VecDeque::new();
    let mut sweep = VecDeque::new();
    // Whether each was added again.
    let mut taken = BTreeMap::new();
    let mut overtakes = 0;
    for _ in 0..2000 {
        let key = rng.below(24) as u8;
        match rng.below(7) {
            0 | 1 => {
                queue.add(key);
                if let Some(again) = taken.get_mut(&key) {
                    *again = true;
                } else if !changes.contains(&key) && (promotes || !sweep.contains(&key)) {
                    sweep.retain(|other| *other != key);
                    changes.push_back(key);
                }
            }
            2 => {
                queue.sweep_lane().add(key);
                if !taken.contains_key(&key) && !changes.contains(&key) && !sweep.contains(&key) {
                    sweep.push_back(key);
                }
            }
            3 | 4 => {
                let expected =
                    if !sweep.is_empty() && (changes.is_empty() || overtakes == OVERTAKES_MAX) {
                        overtakes = 0;
                        sweep.pop_front()
                    } else {
                        overtakes += u32::from(!sweep.is_empty());
                        changes.pop_front()
                    };
                if now(&queue) != expected {
                    return false;
                }
                taken.extend(expected.map(|key| (key, false)));
            }
            _ => {
                if let Some((key, again)) = taken.pop_first() {
                    queue.done(&key);
                    changes.extend(again.then_some(key));
                }
            }
        }
    }
    queue.len() == changes.len() + sweep.len()
}

#[test]
fn the_lanes_agree_with_plain_lists() {
    for seed in 0..20 {
        assert!(agrees_with_lists(seed, true), "seed {seed}");
    }
    assert!((0..20).any(|seed| !agrees_with_lists(seed, false)));
}
