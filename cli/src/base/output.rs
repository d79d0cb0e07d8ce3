//! What commands print: lines that survive a closed pipe, and tables.
//!
//! Nodes and tenants choose some of the text. [`say`] and [`complain`] let none of it control the terminal. It cannot
//! begin a line of a table or of standard error; in other output, pass it through [`printable`].

use std::io::{self, IsTerminal, Write};

use anyhow::{Context, Result, bail};
use terminal::indented;

use crate::base::progress;

pub(crate) use terminal::{escaped, escaped_yaml, printable, table};

/// [`escaped`] text or JSON on stdout, at once. Nobody may be reading any more (`trireme … | head`).
pub(crate) fn say(line: &str) {
    let _ = print_data(&escaped(line));
}

/// Like [`say`], for output that users save: it is exact, and any write error but a closed pipe is returned.
pub(crate) fn print_data(line: &str) -> Result<()> {
    let print = || writeln!(io::stdout(), "{line}").and_then(|()| io::stdout().flush());
    match progress::suspend(print) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.context("cannot write to standard output"),
    }
}

/// An [`escaped`] message on stderr. Its further lines are indented.
pub(crate) fn complain(message: &str) {
    let _ = progress::suspend(|| writeln!(io::stderr(), "{}", indented(&escaped(message))));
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
}
