//! The page `/metrics/resource`, which metrics-server scrapes. Its parser expects the labels in
//! alphabetical order.

use client::View;

use super::exposition::{Labels, Page, seconds};
use super::sample::{Group, Sample};

pub(super) fn render(sample: &Sample) -> String {
    let mut page = Page::new(sample.time);
    let none = Labels::default();
    add_usage(&mut page, "node", &none, &sample.node);
    for pod in &sample.pods {
        let (namespace, name) = (pod.entry.pod.namespace(), pod.entry.pod.name());
        let of_pod = |first: &Labels| first.with("namespace", namespace).with("pod", name);
        add_usage(&mut page, "pod", &of_pod(&none), &pod.group);
        for container in &pod.containers {
            let labels = of_pod(&none.with("container", &container.name));
            add_usage(&mut page, "container", &labels, &container.group);
            let started = container.group.started_at.as_second();
            page.add("container_start_time_seconds", &labels, started as f64);
        }
    }
    let has_failed = sample.node.cpu.is_none() || sample.node.memory.is_none();
    page.add("resource_scrape_error", &none, has_failed.into());
    page.finish()
}

fn add_usage(page: &mut Page, scope: &str, labels: &Labels, group: &Group) {
    let mut add = |name, value| page.add(&format!("{scope}_{name}"), labels, value);
    if let Some(cpu) = group.cpu {
        add("cpu_usage_seconds_total", seconds(cpu.total));
    }
    if let Some(memory) = group.memory {
        add("memory_working_set_bytes", memory.working_set as f64);
        add("swap_usage_bytes", memory.swap as f64);
    }
}
