//! Operations: the invocations of a history, paired with their completions.

use anyhow::{Context, Result, bail};
use serde::Deserialize as _;
use serde_json::Value;

use super::request::Call;
use super::servers::EPOCH;
use crate::history::{self, Kind, Outcome, Process, Record};

/// A request with its outcome.
#[derive(Debug, Clone, PartialEq)]
pub struct Operation {
    /// The client.
    pub process: u64,
    /// The server's number.
    pub server: usize,
    /// The operation's name.
    pub f: String,
    /// The request.
    pub call: Call,
    /// The record index of the invocation.
    pub start: u64,
    /// The record index of the completion; `u64::MAX` if the outcome is unknown.
    pub end: u64,
    /// The time of the invocation.
    pub start_ns: u64,
    /// The time of the completion, also for an unknown outcome.
    pub end_ns: u64,
    /// The outcome.
    pub outcome: Outcome,
    /// The HTTP status.
    pub code: Option<u16>,
    /// The `resourceVersion` of the response.
    pub revision: Option<i64>,
    /// The object's name, from the response or else from the request.
    pub name: String,
    /// The UID in the response.
    pub uid: String,
    /// The workload's summary of the response.
    pub result: Value,
    /// The reason for any outcome but `Ok`.
    pub error: Option<String>,
    /// The number of restores before it; `None` if one happened while it was in flight.
    pub epoch: Option<usize>,
}

impl Operation {
    /// Whether it succeeded.
    pub fn is_ok(&self) -> bool {
        self.outcome == Outcome::Ok
    }

    fn invoked(record: &Record, epoch: Option<usize>) -> Result<Operation> {
        let Process::Client(process) = record.process else {
            bail!("record {}: not a client's", record.index);
        };
        let call = Call::deserialize(&record.value)
            .with_context(|| format!("record {}: not a request", record.index))?;
        Ok(Operation {
            process,
            server: record.node.unwrap_or_default() as usize,
            f: record.f.clone(),
            name: call.name.clone(),
            call,
            start: record.index,
            end: u64::MAX,
            start_ns: record.time_ns,
            end_ns: u64::MAX,
            outcome: Outcome::Unknown,
            code: None,
            revision: None,
            uid: String::new(),
            result: Value::Null,
            error: None,
            epoch,
        })
    }

    fn complete(&mut self, record: &Record) {
        (self.outcome, self.end) = match record.kind {
            Kind::Ok => (Outcome::Ok, record.index),
            Kind::Fail => (Outcome::Fail, record.index),
            Kind::Info | Kind::Invoke => (Outcome::Unknown, u64::MAX),
        };
        self.end_ns = record.time_ns;
        self.code = record.value["code"]
            .as_u64()
            .and_then(|code| code.try_into().ok());
        self.revision = record.rev;
        if let Some(name) = record.value["name"].as_str() {
            name.clone_into(&mut self.name);
        }
        self.uid = record.value["uid"].as_str().unwrap_or_default().to_owned();
        self.result = record.value["result"].clone();
        self.error.clone_from(&record.error);
    }
}

/// The operations of all clients, in the order of their invocations.
pub(super) fn pair(records: &[Record]) -> Result<Vec<Operation>> {
    let is_client = |record: &&Record| matches!(record.process, Process::Client(_));
    let restores = records
        .iter()
        .filter(|one| !is_client(one) && one.f == EPOCH);
    let restores: Vec<u64> = restores.map(|record| record.index).collect();
    let epoch_at = |index: u64| restores.partition_point(|restore| *restore < index);
    let mut operations = Vec::new();
    for (invocation, completion) in history::pair(records.iter().filter(is_client))? {
        let epoch = epoch_at(invocation.index);
        let end = completion.map_or(u64::MAX, |record| record.index);
        let epoch = (epoch == epoch_at(end)).then_some(epoch);
        let mut operation = Operation::invoked(invocation, epoch)?;
        if let Some(completion) = completion {
            operation.complete(completion);
        }
        operations.push(operation);
    }
    Ok(operations)
}
