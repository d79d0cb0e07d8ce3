//! The settings that a trial cannot have: they act outside the network seam, which isolates everything else.

use super::{Problem, ServerConfig};

pub(super) fn problems(config: &ServerConfig) -> Vec<Problem> {
    let has_backups = config.backup.location(&config.store.data_dir) != Ok(None);
    let rules = [
        (
            config.vip.vip.is_some(),
            "vip",
            "a trial cannot hold a virtual IP",
        ),
        (has_backups, "backup-target", "must be `none` in a trial"),
        (
            config.api.options.enable_bootstrap_token_auth,
            "enable-bootstrap-token-auth",
            "must be false in a trial: a node that joined would run the original's pods with their Secrets",
        ),
    ];
    let broken = rules
        .into_iter()
        .filter(|(is_set, ..)| config.trial && *is_set);
    let problem = |(_, key, message): (bool, &'static str, &str)| Problem {
        key,
        message: message.into(),
    };
    broken.map(problem).collect()
}
