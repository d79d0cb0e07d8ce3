//! Reads the command that `trireme token create` prints.

/// The arguments of the printed `trireme join`, without the placeholder for a master's own address.
pub fn join_arguments(printed: &str) -> Option<Vec<String>> {
    let mut lines = printed.lines();
    let line = lines.find(|line| line.starts_with("trireme join"))?;
    let line = line.replace(" --address ADDRESS", "");
    Some(line.split_whitespace().skip(1).map(String::from).collect())
}
