//! Objects of any kind, read as JSON. Deadlines, retries and error texts are left to the caller.

use serde_json::Value;

use crate::path::escape;

/// Visits the objects of a paged list, and returns whether it ended within `pages_max` pages.
///
/// `first` is the path of the first page, with a query that has its `limit`. The first error of `get` ends the list.
pub async fn list<E, F: Future<Output = Result<Value, E>>>(
    first: &str,
    pages_max: usize,
    get: impl Fn(String) -> F,
    mut visit: impl FnMut(Value),
) -> Result<bool, E> {
    let mut path = first.to_string();
    for _ in 0..pages_max {
        let mut page = get(path).await?;
        if let Some(Value::Array(objects)) = page.get_mut("items").map(Value::take) {
            objects.into_iter().for_each(&mut visit);
        }
        path = match text(&page["metadata"]["continue"]) {
            "" => return Ok(true),
            token => format!("{first}&continue={}", escape(token)),
        };
    }
    Ok(false)
}

/// A string; empty for anything else.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A list; empty for anything else.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The condition of a type, if it is true.
pub fn condition<'a>(status: &'a Value, name: &str) -> Option<&'a Value> {
    items(&status["conditions"])
        .iter()
        .find(|one| one["type"] == name && one["status"] == "True")
}

/// Whether an object is being deleted.
pub fn is_terminating(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

/// Whether a Job or pod has ended.
pub fn is_finished(object: &Value) -> bool {
    let status = &object["status"];
    matches!(text(&status["phase"]), "Succeeded" | "Failed")
        || ["Complete", "Failed"]
            .iter()
            .any(|end| condition(status, end).is_some())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[tokio::test]
    async fn a_list_follows_its_tokens_up_to_the_limit() {
        let get = |path: String| async move {
            match &*path {
                "/a?limit=1" => Ok(json!({"items": [1], "metadata": {"continue": "x+"}})),
                "/a?limit=1&continue=x%2B" => Ok(json!({"items": [2]})),
                _ => Err(path),
            }
        };
        for (pages, is_complete) in [(1, false), (2, true)] {
            let mut seen = Vec::new();
            let result = super::list("/a?limit=1", pages, get, |one| seen.push(one)).await;
            assert_eq!(result, Ok(is_complete));
            assert_eq!(seen, [1, 2][..pages]);
        }
    }
}
