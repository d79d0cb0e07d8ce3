//! Settings that a command takes for a master or a node.

use std::path::PathBuf;

use deploy::config::{self, ConfigError, Settings, Sources};
use deploy::yaml::Mapping;

use super::output::complain;

/// The validated settings of a file and of `KEY=VALUE` pairs, by their canonical names. Those without effect are left
/// out, with a warning.
pub(crate) fn given<S: Settings>(
    file: Option<PathBuf>,
    pairs: &[(String, String)],
) -> Result<Mapping, ConfigError> {
    let flag = |(key, value): &(String, String)| (key.clone(), vec![value.clone()]);
    let sources = Sources {
        file,
        flags: pairs.iter().map(flag).collect(),
        ..Sources::default()
    };
    let settings = config::assigned::<S>(&sources)?;
    for notice in config::notices::<S>(&sources) {
        complain(&format!("warning: {notice}"));
    }
    Ok(settings)
}
