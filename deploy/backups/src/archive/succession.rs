//! Runs a master's timelines, one after the other.

use std::sync::Arc;

use deploy::backup::Secret;
use seams::Tasks;
use tokio::time::sleep;

use super::context::{Context, KEYS_POLL_INTERVAL, Setup};
use super::{handover, scheduler};

/// Runs one timeline for each backup secret that the master has in turn.
pub(super) async fn run(setup: Arc<Setup>, tasks: Tasks) {
    let mut secret = stored_secret(&setup).unwrap_or_else(|| setup.secret.clone());
    loop {
        let (timeline, shared, current) = (tasks.child(), setup.clone(), secret.clone());
        timeline.supervise("backup timeline", move |tasks| {
            run_timeline(shared.clone(), current.clone(), tasks)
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

async fn run_timeline(setup: Arc<Setup>, secret: Secret, tasks: Tasks) {
    let opening = Context::open_with_retries(&setup, &secret, &tasks);
    let Some(context) = tasks.token().run_until_cancelled(opening).await else {
        return;
    };
    if !context.policy.history.is_zero() {
        let journal = context.journal();
        context.status.set_journal(Some(journal.clone()));
        context.spawn_archiver(journal);
    }
    // A backup that panics must not stop the archive.
    let scheduling = tasks.supervise("backup scheduler", move |run| {
        let context = context.clone();
        let scheduling = async move { scheduler::run(&context).await };
        run.token().run_until_cancelled_owned(scheduling)
    });
    let _ = scheduling.await;
}
