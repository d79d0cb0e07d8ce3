//! `/containerLogs`: parses the options, selects a run of the container and streams its log.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use client::View;
use futures::{FutureExt, StreamExt};
use http::{HeaderMap, StatusCode};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerState, ContainerStatus, Pod};
use node_base::spec::{awaits_exit, runtime_id, statuses};
use tokio::time::timeout;

use super::response::{HttpError, Response, Result, streamed};
use super::route::{Query, Target};
use super::{Server, pods};
use crate::logs::{self, Follow, Options, Reader, Stream};
use crate::runtime::{RuntimeError, cri};

/// Short, because logs are most needed while the runtime hangs.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn get(
    server: &Arc<Server>,
    target: &Target,
    query: &Query,
    headers: &HeaderMap,
) -> Result<Response> {
    let options = parse_options(query, server.ctx.now())?;
    let (name, container) = (&target.pod, &target.container);
    let entry = pods::find(&server.pods, target);
    let missing = || HttpError::not_found(format!("pod {name:?} does not exist"));
    let pod = entry.ok_or_else(missing)?.pod;
    if !pods::has_container(&pod, container) {
        let message = format!("container {container:?} not found in pod {name:?}");
        return Err(HttpError::not_found(message));
    }
    let run = select_run(&pod, container, query.flag("previous"));
    let run = run.map_err(HttpError::bad_request)?;

    let permit = server.stream_limits.acquire(target, headers)?;
    let path = match runtime_status(server, &run.id).await {
        Ok(status) if !status.log_path.is_empty() => PathBuf::from(status.log_path),
        _ => {
            let config = &server.ctx.config;
            config.container_log(&pod, container, run.attempt)
        }
    };
    let tasks = &server.ctx.tasks;
    let reader = tasks.blocking(move || Reader::open(path, options)).await;
    let reader = reader.map_err(|error| {
        let id = &run.id;
        HttpError::bad_request(format!(
            "unable to retrieve container logs for {id}: {error}"
        ))
    })?;
    let follow = query.flag("follow").then(|| {
        let server = server.clone();
        Follow {
            watcher: server.log_watcher.clone(),
            is_running: Box::new(move || is_running(server.clone(), run.id.clone()).boxed()),
        }
    });
    let chunks = logs::stream(tasks, reader, follow).inspect(move |_| {
        let _held = &permit;
    });
    Ok(streamed(chunks))
}

/// `id` has the form `runtime://ID`.
async fn runtime_status(
    server: &Server,
    id: &str,
) -> std::result::Result<cri::ContainerStatus, RuntimeError> {
    let id = runtime_id(id);
    let response = timeout(STATUS_TIMEOUT, server.runtime.container_status(id, false)).await;
    let expired = |_| RuntimeError::new(tonic::Code::DeadlineExceeded, "no response");
    Ok(response.map_err(expired)??.status.unwrap_or_default())
}

/// While the runtime is down, the last published status decides.
async fn is_running(server: Arc<Server>, id: String) -> bool {
    match runtime_status(&server, &id).await {
        Ok(status) => status.state() == cri::ContainerState::ContainerRunning,
        Err(error) if error.is_not_found() => false,
        Err(_) => server.pods.list().iter().any(|entry| {
            statuses(&entry.pod).any(|(_, status)| {
                let is_running = |state: &ContainerState| state.running.is_some();
                status.container_id.as_ref() == Some(&id)
                    && status.state.as_ref().is_some_and(is_running)
            })
        }),
    }
}

fn parse_options(query: &Query, now: Timestamp) -> Result<Options> {
    let malformed = || HttpError::bad_request(r#"{"message": "Unable to decode query."}"#);
    let invalid = || {
        let status = StatusCode::UNPROCESSABLE_ENTITY;
        HttpError::new(status, r#"{"message": "Invalid request."}"#)
    };
    let number = |text: Option<&str>, minimum: i64| match text.map(str::parse::<i64>) {
        None => Ok(None),
        Some(Ok(number)) if number >= minimum => Ok(Some(number)),
        Some(Ok(_)) => Err(invalid()),
        Some(Err(_)) => Err(malformed()),
    };
    // `tail` is the older name of `tailLines`.
    let tail = query.get("tail").or(query.get("tailLines"));
    let tail_lines = number(tail.filter(|lines| *lines != "all"), 0)?;
    let since = match (
        number(query.get("sinceSeconds"), 1)?,
        query.get("sinceTime"),
    ) {
        (Some(_), Some(_)) => return Err(invalid()),
        (Some(seconds), None) => now.checked_sub(SignedDuration::from_secs(seconds)).ok(),
        (None, Some(time)) => Some(time.parse().map_err(|_| malformed())?),
        (None, None) => None,
    };
    let stream = match query.get("stream") {
        None | Some("All") => None,
        Some("Stdout") if tail_lines.is_none() => Some(Stream::Stdout),
        Some("Stderr") if tail_lines.is_none() => Some(Stream::Stderr),
        Some(_) => return Err(invalid()),
    };
    Ok(Options {
        tail_lines: tail_lines.map(i64::unsigned_abs),
        limit_bytes: number(query.get("limitBytes"), 1)?.map(i64::unsigned_abs),
        since,
        timestamps: query.flag("timestamps"),
        stream,
    })
}

/// One run of a container.
#[derive(Debug, PartialEq, Eq)]
struct Run {
    /// As statuses have it: `runtime://ID`.
    id: String,
    attempt: u32,
}

/// The latest run, or the one in `lastState`. Errors are the kubelet's messages.
fn select_run(pod: &Pod, container: &str, previous: bool) -> std::result::Result<Run, String> {
    let subject = format!("container {container:?} in pod {:?}", pod.name());
    let mut statuses = statuses(pod).map(|(_, status)| status);
    let status = statuses.find(|status| status.name == container);
    let status = status.ok_or_else(|| format!("{subject} is not available"))?;
    let state = status.state.clone().unwrap_or_default();
    let last = status.last_state.as_ref();
    let last = last.and_then(|state| state.terminated.as_ref());

    let current_id = match &state.terminated {
        Some(terminated) => &terminated.container_id,
        None if awaits_exit(&state) => &status.container_id,
        None => &None,
    };
    let current = run(status, current_id, 0);
    // While a container waits for its restart, `restartCount` is still that of `lastState`.
    let age = u32::from(current.is_some());
    let last_run = last.and_then(|last| run(status, &last.container_id, age));
    if previous {
        return last_run.ok_or_else(|| format!("previous terminated {subject} not found"));
    }
    current.or(last_run).ok_or_else(|| {
        if state.terminated.is_some() || last.is_some() {
            return format!("{subject} is terminated");
        }
        let Some(waiting) = &state.waiting else {
            return format!("{subject} is waiting to start - no logs yet");
        };
        let reason = match waiting.reason.as_deref().unwrap_or_default() {
            "ErrImagePull" => "image can't be pulled",
            "ImagePullBackOff" => "trying and failing to pull image",
            reason => reason,
        };
        format!("{subject} is waiting to start: {reason}")
    })
}

fn run(status: &ContainerStatus, id: &Option<String>, age: u32) -> Option<Run> {
    Some(Run {
        id: id.clone().filter(|id| !id.is_empty())?,
        attempt: status.restart_count.unsigned_abs().saturating_sub(age),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn select(state: Value, last: Value, previous: bool) -> String {
        let status = json!({ "name": "c", "containerID": "r://now", "restartCount": 3,
            "state": state, "lastState": last });
        let pod = json!({ "metadata": { "name": "p" },
            "status": { "initContainerStatuses": [status] } });
        match select_run(&client::from_value(pod).unwrap(), "c", previous) {
            Ok(run) => format!("{} {}", run.id, run.attempt),
            Err(message) => message.replace(r#"container "c" in pod "p""#, "it"),
        }
    }

    #[test]
    fn the_run_is_selected_by_the_status() {
        let running = || json!({ "running": {} });
        let waiting = |reason| json!({ "waiting": { "reason": reason } });
        let exited = |id| json!({ "terminated": { "exitCode": 1, "containerID": id } });
        let none = || json!({});
        for (state, last, previous, expected) in [
            (running(), exited("r://old"), false, "r://now 3"),
            (running(), exited("r://old"), true, "r://old 2"),
            (running(), none(), true, "previous terminated it not found"),
            (exited("r://end"), exited("r://old"), false, "r://end 3"),
            (exited(""), exited("r://old"), false, "r://old 3"),
            (exited(""), none(), false, "it is terminated"),
            (waiting("Any"), exited("r://old"), false, "r://old 3"),
            (waiting("Any"), exited("r://old"), true, "r://old 3"),
            (
                waiting("ContainerStatusUnknown"),
                none(),
                false,
                "r://now 3",
            ),
            (waiting("Any"), none(), false, "it is waiting to start: Any"),
            (
                waiting("ErrImagePull"),
                none(),
                false,
                "it is waiting to start: image can't be pulled",
            ),
        ] {
            assert_eq!(select(state, last, previous), expected);
        }
    }

    fn parse(text: &str) -> Result<Options> {
        let query = Query::parse(text);
        parse_options(&query, Timestamp::from_second(100).unwrap())
    }

    #[test]
    fn options_are_parsed() {
        let expected = Options {
            tail_lines: Some(0),
            limit_bytes: Some(9),
            since: Timestamp::from_second(70).ok(),
            timestamps: true,
            stream: None,
        };
        let text = "tailLines=0&limitBytes=9&sinceSeconds=30&timestamps=true";
        assert_eq!(parse(text), Ok(expected));
        let everything = format!("tail=all&timestamps=false&sinceSeconds={}", i64::MAX);
        assert_eq!(parse(&everything), Ok(Options::default()));
        assert!(parse("sinceTime=0001-01-01T00%3A00%3A00Z").is_ok());
        assert_eq!(parse("stream=Stderr").unwrap().stream, Some(Stream::Stderr));
    }

    #[test]
    fn bad_options_are_rejected() {
        for (text, status) in [
            ("tailLines=x", 400),
            ("sinceTime=yesterday", 400),
            ("tailLines=-1", 422),
            ("limitBytes=0", 422),
            ("sinceSeconds=1&sinceTime=2026-01-01T00:00:00Z", 422),
            ("stream=Stdout&tailLines=1", 422),
            ("stream=other", 422),
        ] {
            assert_eq!(parse(text).unwrap_err().status, status, "{text}");
        }
    }
}
