//! The metrics of a tree of tasks.

use std::collections::BTreeMap;
use std::sync::Weak;

use super::Tasks;
use crate::metrics::{labels, write_values};
use crate::{Finding, lock};

impl Tasks {
    /// Appends the running tasks, the panics and the findings of the whole tree in Prometheus' text format. `others` are
    /// the findings of this process that belong to no duty.
    pub fn write_metrics(&self, others: &[Finding], out: &mut String) {
        let mut counts = BTreeMap::<&str, f64>::new();
        let roots = lock(&self.inner.records.roots).clone();
        for root in roots.iter().filter_map(Weak::upgrade) {
            for entry in root.running().tasks.values() {
                *counts.entry(entry.name).or_default() += 1.0;
            }
        }
        let samples = counts
            .into_iter()
            .map(|(name, count)| (labels(&["task"], &[name]), count));
        write_values(out, "trireme_tasks", "The running tasks.", samples);
        self.panics().write_metrics(out);
        self.duties().write_metrics(others, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Duty, Threads};

    #[tokio::test]
    async fn the_tasks_of_children_and_siblings_are_counted_once() {
        let tasks = Tasks::new(Threads::Simulated);
        let (child, sibling) = (tasks.child(), tasks.sibling());
        child.spawn("connection", std::future::pending::<()>());
        sibling.spawn("connection", std::future::pending::<()>());
        sibling.core(Duty::new("loop", "run"), |_| std::future::pending());
        let mut page = String::new();
        child.write_metrics(&[], &mut page);
        assert!(page.contains("trireme_tasks{task=\"connection\"} 2\n"));
        assert!(page.contains("trireme_tasks{task=\"loop\"} 1\n"));
        assert!(page.contains("trireme_finding{code=\"loop\",weight=\"warning\"} 0\n"));
    }
}
