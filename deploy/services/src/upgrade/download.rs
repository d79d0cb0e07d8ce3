//! Downloads the package from whichever master has it.

use std::io;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use client::remote::Remote;
use http_body_util::BodyExt;
use tokio::time::timeout;
use upgrader::Source;

use super::protocol::PACKAGE;

const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
/// Well above what masters send.
const MAX_CHUNK_BYTES: usize = 16 << 20;

pub(super) struct Download {
    pub(super) remote: Remote,
    /// The first is used until it fails.
    pub(super) servers: Vec<String>,
}

impl Source for Download {
    async fn chunk(&mut self, rollout: u64, offset: u64) -> io::Result<Vec<u8>> {
        let (path, mut errors) = (format!("{PACKAGE}{rollout}/{offset}"), Vec::new());
        for server in self.servers.clone() {
            let chunk = timeout(CHUNK_TIMEOUT, self.get(&server, &path)).await;
            match chunk.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(chunk) => return Ok(chunk),
                Err(error) => errors.push(format!("{server}: {error:#}")),
            }
            self.servers.rotate_left(1);
        }
        // Equal failures give equal reports, which are not stored again.
        errors.sort();
        Err(io::Error::other(errors.join("; ")))
    }
}

impl Download {
    async fn get(&self, server: &str, path: &str) -> Result<Vec<u8>> {
        let mut response = self
            .remote
            .get_at(server, path)
            .await
            .map_err(|error| anyhow!(error))?;
        ensure!(response.status().is_success(), "{}", response.status());
        let mut chunk = Vec::new();
        while let Some(frame) = response.body_mut().frame().await {
            chunk.extend_from_slice(
                &frame
                    .map_err(|error| anyhow!(error))?
                    .into_data()
                    .unwrap_or_default(),
            );
            ensure!(chunk.len() <= MAX_CHUNK_BYTES, "the response is too long");
        }
        ensure!(!chunk.is_empty(), "its copy of the package is truncated");
        Ok(chunk)
    }
}
