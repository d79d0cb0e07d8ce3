//! The application's files, and the content security policy of its page.

use std::collections::HashMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use axum::body::Bytes;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};

use super::guard;

const INDEX: &str = "index.html";
/// Vite's directory for files with a hash in their name.
const HASHED: &str = "assets/";
const NONCE_PLACEHOLDER: &str = "__CSP_NONCE__";

pub(super) struct Assets {
    index: String,
    files: HashMap<String, Bytes>,
}

impl Assets {
    /// The files in a directory, or else the embedded ones.
    pub(super) fn new(dir: Option<&Path>) -> Result<Assets> {
        let mut files = HashMap::new();
        if let Some(dir) = dir {
            read(dir, "", &mut files).with_context(|| format!("cannot read {}", dir.display()))?;
            ensure!(files.contains_key(INDEX), "no {INDEX} in {}", dir.display());
        } else {
            let embedded = crate::embedded::console().iter();
            files.extend(embedded.map(|(path, bytes)| (path.to_string(), Bytes::from(*bytes))));
        }
        let index = files.remove(INDEX).context(
            "this binary was built without the web console, which needs Node.js 26 or later and npm \
             at build time: install them and build again with make",
        )?;
        let index = String::from_utf8_lossy(&index).into_owned();
        Ok(Assets { index, files })
    }

    /// The file at a path. Any path outside the files is a view of the application.
    pub(super) fn get(&self, path: &str) -> Result<Response> {
        let path = path.trim_start_matches('/');
        if let Some(bytes) = self.files.get(path) {
            let caching = match path.starts_with(HASHED) {
                true => "private, max-age=31536000, immutable",
                false => "no-cache",
            };
            let headers = [(CONTENT_TYPE, media_type(path)), (CACHE_CONTROL, caching)];
            return Ok((headers, bytes.clone()).into_response());
        }
        if path.starts_with(HASHED) {
            return Ok(StatusCode::NOT_FOUND.into_response());
        }
        let nonce = guard::random()?;
        let policy = format!(
            "default-src 'none'; script-src 'self'; style-src 'self' 'nonce-{nonce}'; \
             img-src 'self' data:; font-src 'self'; connect-src 'self'; base-uri 'none'; \
             form-action 'none'; frame-ancestors 'none'"
        );
        let headers = [
            (CONTENT_TYPE, "text/html; charset=utf-8".to_string()),
            (CONTENT_SECURITY_POLICY, policy),
        ];
        Ok((headers, self.index.replace(NONCE_PLACEHOLDER, &nonce)).into_response())
    }
}

fn read(dir: &Path, prefix: &str, files: &mut HashMap<String, Bytes>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            read(&entry.path(), &format!("{name}/"), files)?;
        } else {
            files.insert(name, std::fs::read(entry.path())?.into());
        }
    }
    Ok(())
}

fn media_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("js") => "text/javascript",
        Some("css") => "text/css",
        Some("svg") => "image/svg+xml",
        Some("png") => "image/png",
        Some("woff2") => "font/woff2",
        Some("txt" | "md") => "text/plain; charset=utf-8",
        _ => "application/octet-stream",
    }
}
