//! The table of figures: Trireme, the stock pair, their ratio and the aim. Lower is better.

use std::fmt;
use std::time::Duration;

use crate::latency::percentile;

/// The target for a figure.
#[derive(Clone, Copy)]
pub(crate) enum Aim {
    None,
    /// An upper bound of Trireme's value.
    Max(f64),
    /// An upper bound of Trireme's value divided by the stock pair's.
    MaxRatio(f64),
}

/// The rows measured so far.
#[derive(Default)]
pub(crate) struct Report {
    rows: Vec<String>,
}

impl Report {
    /// Adds a row and prints it as progress. `values` holds Trireme's, then the stock pair's if any.
    pub(crate) fn add(&mut self, metric: String, unit: &str, values: Vec<f64>, aim: Aim) {
        let (ours, stock) = (values.first().copied(), values.get(1).copied());
        let ratio = ours.zip(stock).map(|(ours, stock)| ours / stock);
        let ratio = ratio.filter(|ratio| ratio.is_finite());
        let verdict = |value, max| if value <= max { "met" } else { "MISSED" };
        let aim = match (aim, ours, ratio) {
            (Aim::Max(max), Some(ours), _) => format!("<= {max} {}", verdict(ours, max)),
            (Aim::MaxRatio(max), _, Some(ratio)) => {
                format!("ratio <= {max} {}", verdict(ratio, max))
            }
            _ => String::new(),
        };
        let number = |value: Option<f64>| value.map_or("-".into(), |value| format!("{value:.2}"));
        let [ours, stock, ratio] = [ours, stock, ratio].map(number);
        let row = row([&metric, unit, &ours, &stock, &ratio, &aim]);
        eprintln!("  {row}");
        self.rows.push(row);
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.rows.is_empty() {
            return Ok(());
        }
        let header = row(["metric", "unit", "trireme", "peer", "ratio", "aim"]);
        writeln!(f, "\n{header}\n{}", self.rows.join("\n"))
    }
}

fn row([metric, unit, ours, stock, ratio, aim]: [&str; 6]) -> String {
    let row = format!("{metric:<36} {unit:<6} {ours:>10} {stock:>10} {ratio:>6}  {aim}");
    row.trim_end().into()
}

/// A percentile of each node's latencies, in milliseconds.
pub(crate) fn percentile_ms(nodes: &mut [Vec<Duration>], share: f64) -> Vec<f64> {
    let of_node = |latencies: &mut Vec<Duration>| {
        latencies.sort_unstable();
        percentile(latencies, share).as_secs_f64() * 1e3
    };
    nodes.iter_mut().map(of_node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn last_columns(values: &[f64], aim: Aim) -> String {
        let mut report = Report::default();
        report.add("metric".into(), "ms", values.to_vec(), aim);
        let columns: Vec<_> = report.rows[0].split_whitespace().skip(2).collect();
        columns.join(" ")
    }

    #[test]
    fn aims_apply_to_the_ratio_or_to_our_value() {
        let ratio = Aim::MaxRatio(0.25);
        for (values, aim, expected) in [
            (&[1.0, 4.0][..], ratio, "1.00 4.00 0.25 ratio <= 0.25 met"),
            (&[2.0, 4.0], ratio, "2.00 4.00 0.50 ratio <= 0.25 MISSED"),
            (&[2.0, 0.0], ratio, "2.00 0.00 -"),
            (&[2.0], ratio, "2.00 - -"),
            (&[2.0], Aim::Max(1.0), "2.00 - - <= 1 MISSED"),
        ] {
            assert_eq!(last_columns(values, aim), expected);
        }
    }
}
