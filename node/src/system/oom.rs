//! Records the event `SystemOOM` when the whole machine runs out of memory. A cgroup's limit shows in its pod instead.

use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::time::Duration;

use client::EventType;
use nix::libc::O_NONBLOCK;
use node_base::context::Context;
use seams::{Duty, Evidence};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A read fails unless a whole record fits.
const RECORD_MAX_BYTES: usize = 8192;
/// It ends on a machine without `/dev/kmsg`.
pub(super) const DUTY: Duty = Duty::new("oom-events", "follow the kernel's log")
    .every(POLL_INTERVAL)
    .optional();

pub(super) async fn run(ctx: Context, evidence: Evidence) {
    if let Err(error) = follow(&ctx, &evidence).await {
        tracing::warn!(%error, "cannot read /dev/kmsg, so the node reports no SystemOOM events");
    }
}

async fn follow(ctx: &Context, evidence: &Evidence) -> io::Result<()> {
    let mut log = OpenOptions::new()
        .read(true)
        .custom_flags(O_NONBLOCK)
        .open("/dev/kmsg")?;
    log.seek(SeekFrom::End(0))?;
    let mut record = [0; RECORD_MAX_BYTES];
    loop {
        let length = match log.read(&mut record) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                evidence.succeeded();
                sleep(ctx.seams.clock.until_tick(POLL_INTERVAL)).await;
                continue;
            }
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            // Unread records were overwritten.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => continue,
            result => result?,
        };
        if let Some(message) = describe(&String::from_utf8_lossy(&record[..length])) {
            ctx.node_event(EventType::Warning, "SystemOOM", message);
        }
        tokio::task::yield_now().await;
    }
}

fn describe(record: &str) -> Option<String> {
    let fields = record.split_once(';')?.1.strip_prefix("oom-kill:")?;
    // A process chooses its own name, so only the fields before it tell the scope.
    let (scope, victim) = fields.split_once(",task=")?;
    let (name, rest) = victim.rsplit_once(",pid=")?;
    let pid = rest.split(',').next()?;
    scope
        .contains(",global_oom")
        .then(|| format!("System OOM encountered, victim process: {name}, pid: {pid}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_global_oom_is_reported() {
        let record = |scope, name| {
            format!(
                "6,9,1,-;oom-kill:mems_allowed=0,{scope},task_memcg=/a,task={name},pid=7,uid=0\n"
            )
        };
        assert_eq!(
            describe(&record("global_oom", "db")).unwrap(),
            "System OOM encountered, victim process: db, pid: 7"
        );
        assert_eq!(describe(&record("oom_memcg=/a", ",global_oom")), None);
        assert_eq!(describe("6,9,1,-;eth0: link up\n"), None);
    }
}
