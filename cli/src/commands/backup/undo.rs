//! Undoing one mistake: `trireme backup get` ([`get`]) and `trireme backup restore --namespace` ([`namespace`]).
//!
//! [`source`] opens the backup that the flags name. The logic is in [`backups::undo`].

mod get;
mod namespace;
mod source;

use crate::base::output::complain;
use crate::base::progress::Progress;

pub(super) use get::run as get;
pub(super) use namespace::run as restore;

struct Stderr;

impl backups::undo::Reporter for Stderr {
    fn start(&self, step: &str) -> Box<dyn Fn(u64, u64)> {
        let progress = Progress::start(step);
        Box::new(move |done, total| progress.count(done, Some(total)))
    }

    fn warn(&self, line: &str) {
        complain(line);
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::get;
    use crate::cli::Cli;

    #[test]
    fn objects_are_named_as_in_kubectl() {
        let count = |line: &str| {
            let words = Vec::from_iter(line.split(' ').map(String::from));
            get::requests(&words).map(|requests| requests.len()).ok()
        };
        assert_eq!(
            ["cm", "cm,svc a b", "cm/a svc/b"].map(count),
            [1, 4, 2].map(Some)
        );
        assert_eq!(
            ["cm/", "cm/a b", "cm svc/b", "/mnt/backups cm", "cm,"].map(count),
            [None; 5]
        );
    }

    #[test]
    fn the_flags_for_a_namespace_never_start_a_whole_restore() {
        let parses = |flags| {
            Cli::try_parse_from(format!("trireme backup restore {flags}").split(' ')).is_ok()
        };
        for flags in [
            "-n shop",
            "file -n shop --kubeconfig k --dry-run",
            "file --data-dir d",
        ] {
            assert!(parses(flags), "{flags}");
        }
        for flags in [
            "file --address a --dry-run",
            "file --data-dir d -n shop",
            "-n shop --set a=b",
            "-n a/b",
            "--in-place --dry-run",
            "--in-place -n shop",
            "file --trial -n shop",
        ] {
            assert!(!parses(flags), "{flags}");
        }
    }
}
