//! What commands print: lines that survive a closed pipe, and tables.

use std::io::{self, IsTerminal, Write};

use anyhow::{Context, Result, bail};

use crate::base::progress;

/// A line on stdout, at once. Nobody may be reading any more (`trireme … | head`).
pub(crate) fn say(line: &str) {
    let _ = print_data(line);
}

/// Like [`say`], for output that users save: any write error but a closed pipe is returned.
pub(crate) fn print_data(line: &str) -> Result<()> {
    let _paused = progress::pause();
    let mut out = io::stdout().lock();
    match writeln!(out, "{line}").and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.context("cannot write to standard output"),
    }
}

/// A line on stderr.
pub(crate) fn complain(line: &str) {
    let _paused = progress::pause();
    let _ = writeln!(io::stderr().lock(), "{line}");
}

/// Asks the user to type `word`, after a plan has been printed.
pub(crate) fn confirm(word: &str) -> Result<()> {
    if !io::stdin().is_terminal() {
        bail!("cannot prompt without a terminal: review the plan above, then add --yes");
    }
    let _ = write!(io::stderr(), "Type `{word}` to continue: ");
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    if line.trim() != word {
        bail!("nothing was done");
    }
    Ok(())
}

/// An error with its causes, on one line.
pub(crate) fn chain(error: &anyhow::Error) -> String {
    client::errors::chain(error.as_ref())
}

/// Columns as wide as their widest cell; the last one open.
pub(crate) fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let cells = rows
            .iter()
            .filter_map(|row| row.get(column))
            .map(|cell| cell.chars().count());
        cells
            .chain([head.get(column).map_or(0, |name| name.len())])
            .max()
            .unwrap_or(0)
    };
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    let line = |cells: Vec<&str>| {
        let padded = cells
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell:width$}"));
        padded.collect::<Vec<_>>().join("  ").trim_end().to_string()
    };
    let mut lines = vec![line(head.to_vec())];
    lines.extend(
        rows.iter()
            .map(|row| line(row.iter().map(String::as_str).collect())),
    );
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_said_once() {
        let inner = anyhow::anyhow!("no such file");
        assert_eq!(
            chain(&inner.context("cannot read x")),
            "cannot read x: no such file"
        );
        let inner = anyhow::anyhow!("no such file");
        let outer = inner
            .context("cannot read x: no such file")
            .context("cannot start");
        assert_eq!(chain(&outer), "cannot start: cannot read x: no such file");
        let inner = kube::Error::Service("no such server".into());
        let outer = anyhow::Error::new(inner).context("cannot ask");
        assert_eq!(chain(&outer), "cannot ask: no such server");
    }

    #[test]
    fn columns_align() {
        let rows = [
            vec!["a".into(), "long cell".into()],
            vec!["longer".into(), String::new()],
        ];
        assert_eq!(
            table(&["ID", "NAME"], &rows),
            "ID      NAME\na       long cell\nlonger"
        );
    }
}
