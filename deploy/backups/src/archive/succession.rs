//! Runs a master's timelines, one after the other.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use deploy::backup::Secret;
use seams::{Backoff, Duty, Tasks};
use tokio::time::{Instant, sleep};

use super::archiver::Archiver;
use super::context::{Context, KEYS_POLL_INTERVAL, Setup};
use super::continuity::{self, Choice};
use super::journal::Journal;
use super::{ArchiveError, handover, scheduler};

const RETRY_DELAY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// The pause between two generations. Each begins with a backup, so a target that keeps damaging segments must not
/// cause many.
const RESTART_DELAY: Backoff = Backoff::new(Duration::from_millis(100), RESTART_DELAY_MAX);
const RESTART_DELAY_MAX: Duration = Duration::from_secs(300);
/// How often a master looks for a generation that another one has begun.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the timelines of each backup secret that the master has in turn.
pub(super) async fn run(setup: Arc<Setup>, tasks: Tasks) {
    let mut secret = stored_secret(&setup).unwrap_or_else(|| setup.secret.clone());
    loop {
        let (timeline, shared, current) = (tasks.child(), setup.clone(), secret.clone());
        let duty = Duty::new("backup-timeline", "continue the backups").of(&setup.target);
        timeline.supervise(duty, move |tasks, evidence| {
            evidence.each_poll(run_generations(shared.clone(), current.clone(), tasks))
        });
        let next = tasks
            .token()
            .run_until_cancelled(next_secret(&setup, &secret))
            .await;
        timeline.shutdown().await;
        let Some(next) = next else { return };
        tracing::info!(
            id = next.id(),
            "the backup secret was replaced; backups continue in a new folder"
        );
        setup.status.forget_timeline();
        let replaced = std::mem::replace(&mut secret, next.clone());
        if !setup.policy.history.is_zero() {
            tasks.spawn(
                "archive handover",
                handover::run(setup.clone(), replaced, next, tasks.child()),
            );
        }
    }
}

/// An unreadable file is reported by the next backup, which includes it.
fn stored_secret(setup: &Setup) -> Option<Secret> {
    Secret::read(&Secret::path(setup.master_dir.as_ref()?)).ok()
}

async fn next_secret(setup: &Setup, current: &Secret) -> Secret {
    loop {
        sleep(setup.member.seams().clock.until_tick(KEYS_POLL_INTERVAL)).await;
        if let Some(next) = stored_secret(setup).filter(|stored| stored != current) {
            return next;
        }
    }
}

/// Runs the timelines of one secret.
async fn run_generations(setup: Arc<Setup>, secret: Secret, tasks: Tasks) {
    let token = tasks.token();
    let opening = Context::open_with_retries(&setup, &secret, &tasks);
    let Some(base) = token.run_until_cancelled(opening).await else {
        return;
    };
    let journal = (!base.policy.history.is_zero()).then(|| base.journal());
    if let Some(journal) = &journal {
        base.status.set_journal(Some(journal.clone()));
        base.spawn_journal(journal.clone());
    }
    let mut backoff = RESTART_DELAY;
    while let Some(mut context) = token.run_until_cancelled(choose(&base)).await {
        context.tasks = tasks.child();
        let (context, started) = (Arc::new(context), Instant::now());
        context.status.forget_timeline();
        start(&context, journal.clone());
        tokio::select! {
            () = token.cancelled() => {}
            () = context.diverged.cancelled() => {}
            () = next_generation(&context) => {}
        }
        context.tasks.shutdown().await;
        if started.elapsed() > RESTART_DELAY_MAX {
            backoff.reset();
        }
        token.run_until_cancelled(sleep(backoff.next_exact())).await;
    }
}

async fn choose(base: &Context) -> Context {
    let mut backoff = RETRY_DELAY;
    loop {
        match continuity::choose_patiently(base).await {
            Ok(Choice::Continue(context)) => return context,
            Ok(Choice::Begin(context, reason)) => {
                base.status.began_archive(&context.timeline.root, &reason);
                return context;
            }
            Err(error) => {
                base.status.scheduled(Some(&error));
                if !base.policy.history.is_zero() {
                    base.status.archived(None, false, Some(&error));
                }
            }
        }
        sleep(backoff.next_exact()).await;
    }
}

fn start(context: &Arc<Context>, journal: Option<Arc<Journal>>) {
    let (tasks, context) = (&context.tasks, context.clone());
    if let Some(journal) = journal {
        tasks.spawn("archiver", Archiver::new(context.clone(), journal).run());
    }
    // A backup that panics must not stop the archive.
    let duty = scheduler::RETENTION.of(&context.target);
    tasks.keep(duty, move |_, retention| {
        let context = context.clone();
        async move { scheduler::run(&context, &retention).await }
    });
}

/// Returns once a master of this member's history has begun a later generation.
async fn next_generation(context: &Context) {
    let mut foreign = BTreeSet::new();
    loop {
        sleep(context.member.seams().clock.until_tick(FOLLOW_INTERVAL)).await;
        // The scheduler reports a target that cannot be read.
        let mut later = context
            .generations(&context.secret)
            .await
            .unwrap_or_default();
        later
            .retain(|generation| *generation > context.generation && !foreign.contains(generation));
        for generation in later {
            match continuity::is_proven(&context.in_generation(generation)).await {
                Ok(true) => return,
                Err(ArchiveError::Diverged(_)) => {
                    foreign.insert(generation);
                }
                Ok(false) | Err(_) => {}
            }
        }
    }
}
