//! `/logs/`: the files and directories below the node's log directory, and nothing outside it.

use std::fmt::Write;
use std::fs::File;
use std::io::{self, Read, Take};
use std::path::Path;

use bytes::Bytes;
use futures::stream::try_unfold;
use http::header::{HeaderValue, LOCATION};
use http::{StatusCode, Uri};
use node_base::context::Context;
use rustix::fs::{Dir, FileType, Mode, OFlags, ResolveFlags, openat2};
use seams::Tasks;

use super::response::{HTML, HttpError, Response, Result, TEXT, full, streamed};

const CHUNK_BYTES: u64 = 64 << 10;

enum Entry {
    /// Limited to its length when it was opened.
    File(Take<File>),
    /// Sorted names; those of directories end in a slash.
    Directory(Vec<String>),
}

pub(super) async fn get(ctx: &Context, path: String, uri: &Uri) -> Result<Response> {
    let root = ctx.config.log_dir.clone();
    let entry = ctx.tasks.blocking(move || open(&root, &path)).await;
    match entry.map_err(file_error)? {
        Entry::File(file) => Ok(file_response(ctx.tasks.clone(), file)),
        Entry::Directory(names) if uri.path().ends_with('/') => Ok(full(HTML, listing(&names))),
        Entry::Directory(_) => redirect_to_directory(uri),
    }
}

/// Follows symbolic links that stay below the root, such as the absolute ones in `containers`.
fn open(root: &Path, path: &str) -> io::Result<Entry> {
    let root = root.canonicalize()?;
    let resolved = root.join(path).canonicalize()?;
    let relative = resolved.strip_prefix(&root);
    let relative = relative.map_err(|_| io::ErrorKind::NotFound)?;
    // The resolve flags defeat a link that was swapped in since; `NONBLOCK` is for FIFOs.
    let file = File::from(openat2(
        File::open(&root)?,
        Path::new(".").join(relative),
        OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY,
        Mode::empty(),
        ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS,
    )?);
    match file.metadata()? {
        metadata if metadata.is_file() => Ok(Entry::File(file.take(metadata.len()))),
        metadata if metadata.is_dir() => names(file).map(Entry::Directory),
        _ => Err(io::ErrorKind::NotFound.into()),
    }
}

fn names(directory: File) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in Dir::new(directory)? {
        let entry = entry?;
        match &*entry.file_name().to_string_lossy() {
            "." | ".." => {}
            name if entry.file_type() == FileType::Directory => names.push(format!("{name}/")),
            name => names.push(name.into()),
        }
    }
    names.sort();
    Ok(names)
}

fn file_error(error: io::Error) -> HttpError {
    use io::ErrorKind::{InvalidFilename, InvalidInput, NotADirectory, NotFound, PermissionDenied};
    match error.kind() {
        NotFound | NotADirectory | InvalidInput | InvalidFilename => HttpError::no_such_page(),
        PermissionDenied => HttpError::new(StatusCode::FORBIDDEN, error),
        _ => HttpError::internal(error),
    }
}

fn file_response(tasks: Tasks, file: Take<File>) -> Response {
    streamed(try_unfold(file, move |mut file| {
        tasks.blocking(move || {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES as usize);
            file.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?;
            Ok((!chunk.is_empty()).then(|| (Bytes::from(chunk), file)))
        })
    }))
}

/// The links of a listing are relative, so they need the trailing slash.
fn redirect_to_directory(uri: &Uri) -> Result<Response> {
    let name = uri.path().rsplit('/').next().unwrap_or_default();
    let location =
        HeaderValue::from_bytes(format!("./{name}/").as_bytes()).map_err(HttpError::bad_request)?;
    let mut response = full(TEXT, "");
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    response.headers_mut().insert(LOCATION, location);
    Ok(response)
}

fn listing(names: &[String]) -> String {
    let mut page = String::from("<!doctype html>\n<pre>\n");
    for name in names {
        let link: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
        let link = link.replace('+', "%20").replace("%2F", "/");
        let text = name.replace('&', "&amp;").replace('<', "&lt;");
        let _ = writeln!(page, "<a href=\"{link}\">{text}</a>");
    }
    page + "</pre>\n"
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_regular_files_below_the_root_are_served() {
        let dir = tempfile::tempdir().unwrap();
        let (root, outside) = (dir.path().join("log"), dir.path().join("log-outside"));
        fs::create_dir_all(root.join("pods")).unwrap();
        fs::write(root.join("pods/a"), "inside").unwrap();
        fs::write(&outside, "outside").unwrap();
        symlink(root.join("pods/a"), root.join("inner")).unwrap();
        symlink(&outside, root.join("outer")).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, root.join("fifo"), Mode::RUSR).unwrap();
        let get = |path: &str| match open(&root, path).map_err(file_error) {
            Ok(Entry::File(file)) => io::read_to_string(file).unwrap(),
            Ok(Entry::Directory(names)) => names.join(" "),
            Err(error) => error.status.as_str().into(),
        };
        assert_eq!(get(""), "fifo inner outer pods/");
        assert_eq!([get("pods/a"), get("inner")], ["inside", "inside"]);
        let absolute = outside.to_str().unwrap();
        for path in ["outer", "../log-outside", "..", absolute, "fifo", "a\0b"] {
            assert_eq!(get(path), "404", "{path}");
        }
    }

    #[test]
    fn names_stay_text_in_a_listing() {
        let page = listing(&["<b> \"x:&".into(), "d/".into()]);
        let expected =
            "<a href=\"%3Cb%3E%20%22x%3A%26\">&lt;b> \"x:&amp;</a>\n<a href=\"d/\">d/</a>";
        assert!(page.contains(expected), "{page}");
    }
}
