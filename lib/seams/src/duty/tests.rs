//! Duties under failures, silence, panics and the end of their tasks.

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use tokio::time::sleep;

use super::*;
use crate::{Tasks, Threads};

const SECOND: Duration = Duration::from_secs(1);
const DUTY: Duty = Duty::new("retention", "delete old backups").remedy("grant the right");

fn texts(tasks: &Tasks) -> Vec<String> {
    tasks
        .duties()
        .findings()
        .iter()
        .map(Finding::text)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_failure_counts_once_it_has_lasted_and_until_its_own_success() {
    let tasks = Tasks::new(Threads::Simulated);
    let (evidence, other) = (tasks.declare(DUTY), tasks.declare(DUTY.of("copy")));
    evidence.failed("first");
    sleep(TOLERANCE - SECOND).await;
    evidence.failed("403\nForbidden (Status { code: 403 })");
    assert_eq!(texts(&tasks), [""; 0]);
    sleep(SECOND).await;
    other.succeeded();
    evidence.begin();
    let expected = "cannot delete old backups: 403 Forbidden; grant the right";
    assert_eq!(texts(&tasks), [expected]);
    let mut page = String::new();
    tasks.duties().write_metrics(&[], &mut page);
    let sample = "trireme_finding{code=\"retention\",weight=\"warning\"} 1\n";
    assert!(page.contains(sample), "{page}");
    assert_eq!(tasks.duties().report()[0].seconds_since_success, None);
    evidence.succeeded();
    sleep(TIMEOUT * 9).await;
    assert_eq!(texts(&tasks), [""; 0]);
    assert_eq!(tasks.duties().report()[0].seconds_since_success, Some(540));
}

#[tokio::test(start_paused = true)]
async fn silence_is_a_finding() {
    let tasks = Tasks::new(Threads::Simulated);
    let silent = DUTY.of("silent");
    tasks.supervise(silent, |_, _| pending::<()>());
    tasks.supervise(DUTY.every(SECOND * 5), |_, evidence| async move {
        evidence.succeeded();
        pending::<()>().await;
    });
    tasks.supervise(DUTY, |_, evidence| async move {
        evidence.succeeded();
        sleep(SECOND * 10).await;
        evidence.attempt(pending::<Result<(), String>>()).await
    });
    sleep(TIMEOUT - SECOND).await;
    assert_eq!(texts(&tasks), [""; 0]);
    for expected in ["60 s;", "65 s (and 1 more);", "70 s (and 2 more);"] {
        sleep(SECOND).await;
        let text = format!("cannot delete old backups (silent): no result for {expected}");
        assert!(texts(&tasks)[0].starts_with(&text), "{:?}", texts(&tasks));
        sleep(SECOND * 4).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_duty_outlives_a_panic_but_not_its_task() {
    let tasks = Tasks::new(Threads::Simulated);
    let (term, mut runs) = (tasks.sibling().child(), 0);
    let (keep, kept) = mpsc::channel();
    term.supervise(DUTY.tolerance(Duration::ZERO), move |_, evidence| {
        runs += 1;
        if runs == 1 {
            evidence.failed("x".repeat(1 << 20));
            panic!("planted");
        }
        keep.send(evidence).unwrap();
        sleep(SECOND * 2)
    });
    sleep(SECOND).await;
    let _clone = kept.try_recv().unwrap();
    assert!((500..600).contains(&texts(&tasks)[0].len()));
    sleep(SECOND * 2).await;
    assert_eq!(tasks.duties().report(), []);
    let _evidence = term.declare(DUTY);
    term.cancel();
    assert_eq!(tasks.duties().report(), []);
}

#[tokio::test(start_paused = true)]
async fn a_probe_runs_at_each_reading() {
    let tasks = Tasks::new(Threads::Simulated);
    let (evidence, is_stalled) = (tasks.declare(DUTY), Arc::new(AtomicBool::new(false)));
    let read = is_stalled.clone();
    evidence.set_probe(move || match read.load(Ordering::Relaxed) {
        true => Err("stalled".into()),
        false => Ok(()),
    });
    assert_eq!(texts(&tasks), [""; 0]);
    is_stalled.store(true, Ordering::Relaxed);
    assert!(texts(&tasks)[0].contains(": stalled"));
}

#[tokio::test]
async fn a_poll_that_does_not_return_is_overdue() {
    let tasks = Tasks::new(Threads::Real);
    let evidence = tasks.declare(DUTY.timeout(Duration::ZERO));
    evidence.succeeded();
    let during = evidence.clone().each_poll(async { texts(&tasks) }).await;
    assert_eq!((during.len(), texts(&tasks).len()), (1, 0));
}
