//! Fills the store to its quota, and empties it as an operator would.

use std::time::Duration;

use anyhow::{Result, bail};
use chaos::kubernetes::request::Request;
use chaos::kubernetes::resource::CONFIG_MAPS;
use chaos::kubernetes::servers::Servers;
use serde_json::json;
use tokio::time::sleep;

const NAMESPACE: &str = "default";
const OBJECT_BYTES: usize = 100 << 10;
/// The leader compares the size with the quota once a second.
const PAUSE: Duration = Duration::from_millis(200);

/// Returns once the first server accepts a create again. The objects have finalizers, so deleting them needs updates.
pub(crate) async fn fill_and_empty(servers: &Servers) -> Result<()> {
    let send = async |request: Request| servers.send(0, &request).await.into_result();
    let mut names = Vec::new();
    loop {
        let object = json!({
            "metadata": {"generateName": "filler-", "finalizers": ["example.com/hold"]},
            "data": {"filler": "x".repeat(OBJECT_BYTES)},
        });
        match send(Request::create(CONFIG_MAPS, NAMESPACE, object)).await {
            Ok(created) => names.extend(created["metadata"]["name"].as_str().map(str::to_owned)),
            Err(error) if format!("{error:#}").contains("space exceeded") => break,
            Err(error) => bail!("cannot fill the store: {error:#}"),
        }
        sleep(PAUSE).await;
    }
    for name in names {
        send(Request::delete(CONFIG_MAPS, NAMESPACE, &name)).await?;
        let release = json!({"metadata": {"finalizers": null}});
        send(Request::patch(CONFIG_MAPS, NAMESPACE, &name, release)).await?;
    }
    let small = json!({"metadata": {"generateName": "small-"}});
    while send(Request::create(CONFIG_MAPS, NAMESPACE, small.clone()))
        .await
        .is_err()
    {
        sleep(PAUSE).await;
    }
    Ok(())
}
