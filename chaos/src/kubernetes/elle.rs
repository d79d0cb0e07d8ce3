//! Exports the list-append history of a run as EDN for Elle: `elle-cli --model list-append FILE`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use super::checkers::updates;
use super::evidence::{Evidence, SUMMARY_FILE};
use crate::checkers::append;
use crate::history::{self, Operation, Outcome, Process};
use crate::ops::{Call, Micro, Reply, parse_list};

const FILE: &str = "elle-list-append.edn";

/// Writes the history of a store's or a control plane's run into the run's directory, and returns the files.
///
/// # Errors
///
/// If the run cannot be read or has no list-append transactions.
pub fn export(dir: &Path) -> Result<Vec<PathBuf>> {
    let operations = match dir.join(SUMMARY_FILE).exists() {
        true => updates::transactions(&Evidence::load(dir)?),
        false => history::operations(&history::read_lines(&dir.join("history.jsonl"))?)?,
    };
    let has_transactions = operations
        .iter()
        .any(|operation| matches!(operation.call, Call::Append { .. }));
    ensure!(
        has_transactions,
        "{} has no list-append history: the run did not include the workload append",
        dir.display()
    );
    let path = dir.join(FILE);
    std::fs::write(&path, to_edn(&operations))
        .with_context(|| format!("write {}", path.display()))?;
    Ok(vec![path])
}

/// A step of a transaction, with the list that it read.
type Step = (Micro, Option<Vec<u64>>);

/// The steps of a transaction, or of a final read of all lists.
fn steps(operation: &Operation) -> Vec<Step> {
    match (&operation.call, &operation.reply) {
        (call, Some(Reply::Items(items))) if !call.may_be_stale() => {
            let lists = items
                .iter()
                .filter(|item| item.key.starts_with(append::PREFIX));
            lists
                .map(|item| (Micro::Read(item.key.clone()), Some(parse_list(&item.value))))
                .collect()
        }
        (Call::Append { steps }, Some(Reply::Lists(lists))) => {
            steps.iter().cloned().zip(lists.iter().cloned()).collect()
        }
        (Call::Append { steps }, _) => steps.iter().map(|step| (step.clone(), None)).collect(),
        _ => Vec::new(),
    }
}

/// One map per line, as in Jepsen's `history.edn`. Processes are renumbered: an unknown outcome ends its own.
fn to_edn(operations: &[Operation]) -> String {
    let mut processes: HashMap<(&Process, Option<u64>), usize> = HashMap::new();
    let mut lines = Vec::new();
    for operation in operations {
        let steps = steps(operation);
        if steps.is_empty() {
            continue;
        }
        let (kind, alone) = match operation.outcome {
            Outcome::Ok => ("ok", None),
            Outcome::Fail => ("fail", None),
            Outcome::Unknown => ("info", Some(operation.start)),
        };
        let next = processes.len();
        let process = *processes.entry((&operation.process, alone)).or_insert(next);
        lines.push((
            operation.start,
            Some(operation.start_ns),
            "invoke",
            process,
            value(&steps, false),
        ));
        lines.push((
            operation.end,
            alone.is_none().then_some(operation.end_ns),
            kind,
            process,
            value(&steps, true),
        ));
    }
    lines.sort_by_key(|line| line.0);
    let mut now = 0;
    let line = |(index, (_, time, kind, process, value)): (
        usize,
        (u64, Option<u64>, &str, usize, String),
    )| {
        now = time.unwrap_or(now);
        format!(
            "{{:index {index}, :time {now}, :type :{kind}, :process {process}, :f :txn, :value [{value}]}}\n"
        )
    };
    lines.into_iter().enumerate().map(line).collect()
}

fn value(steps: &[Step], with_lists: bool) -> String {
    // JSON and EDN quote strings alike.
    let quoted = |key: &str| serde_json::Value::from(key);
    let step = |step: &Step| match step {
        (Micro::Append(key, element), _) => format!("[:append {} {element}]", quoted(key)),
        (Micro::Read(key), Some(list)) if with_lists => {
            let elements: Vec<String> = list.iter().map(u64::to_string).collect();
            format!("[:r {} [{}]]", quoted(key), elements.join(" "))
        }
        (Micro::Read(key), _) => format!("[:r {} nil]", quoted(key)),
    };
    steps.iter().map(step).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::history::{Kind, Recorder};
    use crate::kubernetes::canned::{Canned, NAMESPACE};
    use crate::kubernetes::request::Request;
    use crate::kubernetes::resource::CONFIG_MAPS;
    use crate::kubernetes::workloads::append::{APPEND, FINAL};

    #[test]
    fn conditional_updates_become_transactions_that_read_and_append() {
        let append = |list: &str| {
            Request::update(CONFIG_MAPS, NAMESPACE, "append-0-a", Value::Null).args(list.into())
        };
        let mut canned = Canned::new();
        canned.info(APPEND, &append("1"));
        canned.ok(APPEND, &append("1,2"), 2, Value::Null);
        canned.ok(
            FINAL,
            &Request::list(CONFIG_MAPS, NAMESPACE),
            2,
            json!({"append-0-a": [2, "1,2"]}),
        );
        let expected = "\
            {:index 0, :time 0, :type :invoke, :process 0, :f :txn, :value [[:r K nil] [:append K 1]]}\n\
            {:index 1, :time 0, :type :invoke, :process 1, :f :txn, :value [[:r K nil] [:append K 2]]}\n\
            {:index 2, :time 0, :type :ok, :process 1, :f :txn, :value [[:r K [1]] [:append K 2]]}\n\
            {:index 3, :time 0, :type :invoke, :process 2, :f :txn, :value [[:r K nil]]}\n\
            {:index 4, :time 0, :type :ok, :process 2, :f :txn, :value [[:r K [1 2]]]}\n\
            {:index 5, :time 0, :type :info, :process 0, :f :txn, :value [[:r K nil] [:append K 1]]}\n";
        assert_eq!(
            to_edn(&updates::transactions(&canned.evidence())),
            expected.replace('K', "\"list/append-0-a\"")
        );
    }

    #[test]
    fn a_run_of_the_store_is_exported_if_it_has_transactions() {
        let dir = tempfile::tempdir().unwrap();
        let recorder = Recorder::create(dir.path()).unwrap();
        assert!(
            export(dir.path())
                .unwrap_err()
                .to_string()
                .contains("no list-append history")
        );
        let (process, call) = (
            Process::Client(7),
            Call::Append {
                steps: vec![Micro::Append("list/1".into(), 3)],
            },
        );
        recorder.invoke(&process, None, &call);
        recorder.failed(Kind::Fail, &process, &call, None, "conflict");
        recorder.flush().unwrap();
        let text = std::fs::read_to_string(&export(dir.path()).unwrap()[0]).unwrap();
        assert!(
            text.ends_with(":type :fail, :process 0, :f :txn, :value [[:append \"list/1\" 3]]}\n"),
            "{text}"
        );
    }
}
