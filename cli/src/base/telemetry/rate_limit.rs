//! Limits repeated log lines, and reports how many were suppressed. The levels debug and trace are not limited.
//!
//! Memory is bounded: the program has a fixed number of call sites, and each remembers only the lines that it logged.

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use seams::{Clock, RealClock, lock};
use tracing::callsite::Identifier;
use tracing::field::Field;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

const WINDOW: Duration = Duration::from_secs(10);
/// Lines per window with the same message and fields.
const IDENTICAL_MAX: u32 = 5;
/// Lines per window from one call site. Above the longest list that is logged at a start.
const CALL_SITE_MAX: u32 = 100;

/// A layer that disables excess events for all other layers. Clones share their counts.
#[derive(Clone, Default)]
pub(super) struct RateLimit(Arc<Mutex<HashMap<Identifier, CallSite>>>);

#[derive(Default)]
struct CallSite {
    logged: u32,
    logged_by_hash: HashMap<u64, u32>,
    suppressed: u64,
    /// The first line that was suppressed.
    example: Option<(&'static Metadata<'static>, String)>,
}

impl CallSite {
    fn admit(&mut self, hash: u64) -> bool {
        if self.logged < CALL_SITE_MAX {
            let identical = self.logged_by_hash.entry(hash).or_default();
            if *identical < IDENTICAL_MAX {
                *identical += 1;
                self.logged += 1;
                return true;
            }
        }
        self.suppressed += 1;
        false
    }
}

impl RateLimit {
    /// Ends each window, until it is dropped.
    pub(super) async fn run(self) {
        loop {
            tokio::time::sleep(RealClock.until_tick(WINDOW)).await;
            self.end_window();
        }
    }

    /// Reports what was suppressed, and resets the limits.
    pub(super) fn end_window(&self) {
        let sites = std::mem::take(&mut *lock(&self.0));
        for site in sites.into_values() {
            let Some((metadata, line)) = site.example else {
                continue;
            };
            let (count, source) = (site.suppressed, metadata.target());
            match *metadata.level() {
                Level::ERROR => {
                    tracing::error!(count, source, line, "suppressed repeated log lines")
                }
                Level::WARN => tracing::warn!(count, source, line, "suppressed repeated log lines"),
                _ => tracing::info!(count, source, line, "suppressed repeated log lines"),
            }
        }
    }
}

impl<S: Subscriber> Layer<S> for RateLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::INFO || metadata.target() == module_path!() {
            return true;
        }
        let (mut hasher, mut message) = (DefaultHasher::new(), None);
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let text = format!("{value:?}");
            text.hash(&mut hasher);
            if field.name() == "message" {
                message.get_or_insert(text);
            }
        });
        let mut sites = lock(&self.0);
        let site = sites.entry(metadata.callsite()).or_default();
        let is_admitted = site.admit(hasher.finish());
        if !is_admitted {
            site.example
                .get_or_insert((metadata, message.unwrap_or_default()));
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::fmt;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn repeated_lines_are_counted_and_return_in_the_next_window() {
        let (file, limit) = (
            tempfile::NamedTempFile::new().unwrap(),
            RateLimit::default(),
        );
        let layer = fmt::layer()
            .with_ansi(false)
            .with_writer(file.reopen().unwrap());
        let subscriber = tracing_subscriber::registry()
            .with(layer)
            .with(limit.clone());
        let _guard = tracing::subscriber::set_default(subscriber);
        for _ in 0..2 {
            for key in 0..300 {
                tracing::warn!(is_rare = key == 299, "full");
                tracing::info!(key, "failed");
                tracing::debug!("detail");
            }
            limit.end_window();
        }
        let log = std::fs::read_to_string(file.path()).unwrap();
        for (text, per_window) in [
            ("full is_rare=false", 5),
            ("full is_rare=true", 1),
            ("failed key=", 100),
            ("detail", 300),
            ("count=294", 1),
            ("count=200", 1),
            ("line=\"full\"", 1),
        ] {
            assert_eq!(log.matches(text).count(), 2 * per_window, "{text}");
        }
    }
}
