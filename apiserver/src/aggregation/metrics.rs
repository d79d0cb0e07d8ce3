//! The availability of APIServices as this server's probes see it. The series end with their APIService.

use api::metadata;
use seams::metrics::{labels, write_values};

use super::{Aggregator, GROUP, RESOURCE};

impl Aggregator {
    pub(crate) fn write_metrics(&self, out: &mut String) {
        let (objects, backends) = (self.objects.list(GROUP, RESOURCE, ""), self.backends());
        let states = objects.iter().map(|object| {
            let name = metadata::text(&object.doc(), "name").to_string();
            let backend = backends.get(&name);
            let is_down = backend.is_some_and(|backend| !backend.observed().is_available);
            (labels(&["name"], &[&name]), f64::from(is_down))
        });
        let help = "1 if this server cannot reach the backend of an APIService.";
        write_values(out, "aggregator_unavailable_apiservice", help, states);

        let mut outages = Vec::new();
        for (name, backend) in backends.iter() {
            for (reason, count) in &backend.observed().outages {
                outages.push((labels(&["name", "reason"], &[name, reason]), *count as f64));
            }
        }
        let help = "Times that an APIService became unavailable.";
        write_values(
            out,
            "aggregator_unavailable_apiservice_total",
            help,
            outages,
        );
    }
}
