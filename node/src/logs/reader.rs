//! Reads a container log in bounded chunks, and finds the next file after a rotation. It blocks.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use node_base::context::Context;
use node_base::files::if_exists;

use super::decoder::{Decoder, Options};
use super::files::rotated_files;

const CHUNK_BYTES: u64 = 64 << 10;

/// A position in a container log.
pub(crate) struct Reader {
    path: PathBuf,
    file: File,
    /// The newest rotated copy that is older than `file`.
    predecessor: Option<PathBuf>,
    offset: u64,
    /// Reading stops here, so that a fast writer cannot prolong a request without end.
    end: u64,
    decoder: Decoder,
}

impl Reader {
    /// Opens the current file or, in the middle of a rotation, the newest rotated one.
    pub(crate) fn open(path: PathBuf, options: Options) -> io::Result<Self> {
        let file = match if_exists(File::open(&path))? {
            Some(file) => file,
            None => File::open(rotated_files(&path)?.last().unwrap_or(&path))?,
        };
        let end = file.metadata()?.len();
        let offset = match options.tail_lines {
            Some(lines) => tail_offset(&file, end, lines)?,
            None => 0,
        };
        Ok(Self {
            predecessor: predecessor(&path, &file)?,
            path,
            file,
            offset,
            end,
            decoder: Decoder::new(options),
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether `limit_bytes` is reached.
    pub(super) fn is_finished(&self) -> bool {
        self.decoder.is_finished()
    }

    /// The output for the next chunk of the file, which may be empty; `None` at the end.
    pub(super) fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        if self.offset >= self.end || self.is_finished() {
            return Ok(None);
        }
        let mut chunk = vec![0; CHUNK_BYTES.min(self.end - self.offset) as usize];
        let length = self.file.read_at(&mut chunk, self.offset)?;
        self.offset += length as u64;
        Ok((length > 0).then(|| self.decoder.decode(&chunk[..length])))
    }

    /// Like [`Reader::read`], but includes what was written since the file was opened.
    pub(super) fn read_latest(&mut self) -> io::Result<Option<Vec<u8>>> {
        self.end = self.file.metadata()?.len();
        // An external logrotate truncates in place.
        if self.end < self.offset {
            self.rewind();
        }
        self.read()
    }

    /// The file that follows the open one, once the runtime has written to it.
    pub(super) fn successor(&self) -> io::Result<Option<File>> {
        let own = self.file.metadata()?;
        // Opened before the listing, so that a rotation in between cannot hide a file.
        let current = if_exists(File::open(&self.path))?;
        let metadata = current.as_ref().map(File::metadata).transpose()?;
        if metadata.as_ref().is_some_and(|one| one.ino() == own.ino()) {
            return Ok(None);
        }
        let is_written = metadata.is_some_and(|one| one.len() > 0);
        let rotated = self.next_rotated(&own)?;
        Ok(rotated.or(current.filter(|_| is_written)))
    }

    /// A slow follower may be several rotations behind, and its own file may have been removed.
    fn next_rotated(&self, own: &Metadata) -> io::Result<Option<File>> {
        let mut next = None;
        for path in rotated_files(&self.path)?.iter().rev() {
            let Some(metadata) = if_exists(fs::metadata(path))? else {
                break;
            };
            if metadata.ino() == own.ino() || Some(path) <= self.predecessor.as_ref() {
                break;
            }
            next = if_exists(File::open(path))?.or(next);
        }
        Ok(next)
    }

    pub(super) fn switch_to(&mut self, file: File) -> io::Result<()> {
        self.predecessor = predecessor(&self.path, &file)?;
        self.file = file;
        self.rewind();
        Ok(())
    }

    fn rewind(&mut self) {
        self.offset = 0;
        self.decoder.start_record();
    }
}

/// `None` also if the file has been removed, since rotation removes older copies first.
fn predecessor(log: &Path, file: &File) -> io::Result<Option<PathBuf>> {
    let (inode, mut older) = (file.metadata()?.ino(), None);
    for path in rotated_files(log)? {
        if if_exists(fs::metadata(&path))?.is_some_and(|one| one.ino() == inode) {
            break;
        }
        older = Some(path);
    }
    let is_linked = file.metadata()?.nlink() > 0;
    Ok(older.filter(|_| is_linked))
}

/// The offset of the last `lines` complete records before `end`.
fn tail_offset(file: &File, mut end: u64, mut lines: u64) -> io::Result<u64> {
    while end > 0 {
        let start = end.saturating_sub(CHUNK_BYTES);
        let mut chunk = vec![0; (end - start) as usize];
        file.read_exact_at(&mut chunk, start)?;
        let bytes = chunk.iter().enumerate().rev();
        for (index, _) in bytes.filter(|(_, byte)| **byte == b'\n') {
            if lines == 0 {
                return Ok(start + index as u64 + 1);
            }
            lines -= 1;
        }
        end = start;
    }
    Ok(0)
}

/// The last `lines` lines of a log, cut to their last `bytes` bytes.
pub(crate) async fn tail(
    ctx: &Context,
    path: PathBuf,
    lines: usize,
    bytes: usize,
) -> io::Result<String> {
    let read = move || read_tail(path, lines, bytes);
    ctx.tasks.blocking(read).await
}

fn read_tail(path: PathBuf, lines: usize, bytes: usize) -> io::Result<String> {
    let options = Options {
        tail_lines: Some(lines as u64),
        ..Options::default()
    };
    let mut reader = Reader::open(path, options)?;
    let mut output = Vec::new();
    while let Some(chunk) = reader.read()? {
        output.extend(chunk);
        output.drain(..output.len().saturating_sub(bytes));
    }
    // Replacement characters are longer than the bytes that they replace.
    let text = String::from_utf8_lossy(&output);
    let start = (text.len().saturating_sub(bytes)..).find(|at| text.is_char_boundary(*at));
    Ok(text[start.unwrap_or_default()..].into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(path: &Path, lines: &[&str]) {
        let record = |line| format!("2026-01-01T00:00:00Z stdout F {line}\n");
        fs::write(path, lines.iter().map(record).collect::<String>()).unwrap();
    }

    fn drain(reader: &mut Reader) -> String {
        let chunks = std::iter::from_fn(|| reader.read_latest().unwrap());
        String::from_utf8(chunks.flatten().collect()).unwrap()
    }

    #[test]
    fn the_tail_is_limited_by_lines_and_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let long = "x".repeat(200_000);
        write(&path, &["a", &long, "é", "c"]);
        let tail = |lines, bytes| read_tail(path.clone(), lines, bytes).unwrap();
        assert_eq!(tail(0, 100), "");
        assert_eq!(tail(2, 100), "é\nc\n");
        assert_eq!(tail(3, 8), "xx\né\nc\n");
        assert_eq!(tail(3, 4), "\nc\n");
        assert_eq!(tail(3, usize::MAX), format!("{long}\né\nc\n"));
        assert_eq!(tail(9, usize::MAX), format!("a\n{long}\né\nc\n"));
    }

    #[test]
    fn a_slow_reader_visits_every_rotated_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let rotated = |n| dir.path().join(format!("0.log.20260101-00000{n}"));
        write(&rotated(0), &["older"]);
        write(&path, &["1"]);
        let mut reader = Reader::open(path.clone(), Options::default()).unwrap();
        for n in 1..=3 {
            fs::rename(&path, rotated(n)).unwrap();
            write(&path, &[&(n + 1).to_string()]);
        }
        // The clock was set back, and the reader's own file is gone.
        File::open(rotated(2))
            .unwrap()
            .set_modified(std::time::UNIX_EPOCH)
            .unwrap();
        fs::remove_file(rotated(1)).unwrap();
        let mut output = drain(&mut reader);
        while let Some(file) = reader.successor().unwrap() {
            reader.switch_to(file).unwrap();
            output += &drain(&mut reader);
        }
        assert_eq!(output, "1\n2\n3\n4\n");
    }

    #[test]
    fn a_renamed_file_is_read_until_the_runtime_uses_the_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        write(&dir.path().join("0.log.20260101-000000"), &["renamed"]);
        let mut reader = Reader::open(path.clone(), Options::default()).unwrap();
        assert_eq!(drain(&mut reader), "renamed\n");
        write(&path, &[]);
        assert!(reader.successor().unwrap().is_none());
        write(&path, &["new"]);
        assert!(reader.successor().unwrap().is_some());
    }

    #[test]
    fn a_truncated_file_is_read_from_its_start() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        write(&path, &["a", "b"]);
        let mut reader = Reader::open(path.clone(), Options::default()).unwrap();
        assert_eq!(drain(&mut reader), "a\nb\n");
        write(&path, &["c"]);
        assert_eq!(drain(&mut reader), "c\n");
    }
}
