//! Makes the duties fail that the file of [`FAILING_DUTIES`] lists, so that a test sees each reach `trireme status`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex};

use super::Evidence;
use super::evidence::Record;
use crate::lock;
use crate::mutants::FAILING_DUTIES;

static LIST: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os(FAILING_DUTIES).map(PathBuf::from));
static FAILING: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Whether the successes of this duty count as failures.
pub(super) fn fails(code: &str) -> bool {
    LIST.is_some() && lock(&FAILING).contains(code)
}

/// Reads the list. A task may have nothing to report for hours, so its last success is repeated when its code comes or
/// goes. A task that has never reported one stays silent.
pub(super) fn follow_list(records: &[Arc<Record>]) {
    let Some(path) = &*LIST else { return };
    let text = crate::read_text(path).unwrap_or_default();
    let listed = BTreeSet::from_iter(text.split_whitespace().map(str::to_owned));
    let before = std::mem::replace(&mut *lock(&FAILING), listed.clone());
    for record in records {
        let code = record.duty.code;
        if listed.contains(code) != before.contains(code) && record.last_success().is_some() {
            Evidence(record.clone()).succeeded();
        }
    }
}
