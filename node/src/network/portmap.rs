//! Deletes `portmap`'s rules for sandboxes that are gone. Loading saved iptables rules, as netfilter-persistent does at
//! boot, brings them back, and they hide the rules of the port's next pod.

use std::io;

use super::{Family, cni};
use crate::command;
use crate::context::Context;

const CHAIN: &str = "CNI-HOSTPORT-DNAT";

/// A jump to the chain of one sandbox.
#[derive(Debug, PartialEq)]
struct Jump<'a> {
    sandbox: &'a str,
    /// The rule's text before and after its comment.
    around: [&'a str; 2],
}

/// Returns whether there were any.
pub(super) async fn delete_stale_rules(ctx: &Context, family: Family) -> io::Result<bool> {
    let program = format!("{family}tables");
    // It fails without the chain.
    let Ok(listing) = command::iptables(&program, &["-t", "nat", "-S", CHAIN]).await else {
        return Ok(false);
    };
    // Afterwards, since a sandbox gets its address before its rules.
    let config = ctx.config.clone();
    let live = ctx
        .tasks
        .blocking(move || cni::sandboxes_outside(&config, &[]))
        .await?;
    let stale = Vec::from_iter(
        listing
            .lines()
            .filter_map(parse)
            .filter(|it| !live.contains(it.sandbox)),
    );
    for Jump { sandbox, around } in &stale {
        let comment = format!("dnat name: \"{}\" id: \"{sandbox}\"", cni::NETWORK);
        let mut arguments = vec!["-t", "nat", "-D"];
        arguments.extend(
            around[0]
                .split(' ')
                .chain([&*comment])
                .chain(around[1].split(' ')),
        );
        command::iptables(&program, &arguments).await?;
        tracing::info!(
            sandbox,
            "deleted a host port's rule for a sandbox that is gone"
        );
    }
    Ok(!stale.is_empty())
}

/// `None` for the rules of other networks.
fn parse(line: &str) -> Option<Jump<'_>> {
    let (before, rest) = line.strip_prefix("-A ")?.split_once(r#" "dnat name: \""#)?;
    let rest = rest
        .strip_prefix(cni::NETWORK)?
        .strip_prefix(r#"\" id: \""#)?;
    let (sandbox, after) = rest.split_once(r#"\"" "#)?;
    Some(Jump {
        sandbox,
        around: [before, after],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rules_of_the_pod_network_are_recognized() {
        let line =
            r#"-A C -p tcp -m comment --comment "dnat name: \"trireme\" id: \"4f\"" -j CNI-DN-1"#;
        let around = ["C -p tcp -m comment --comment", "-j CNI-DN-1"];
        assert_eq!(
            parse(line),
            Some(Jump {
                sandbox: "4f",
                around
            })
        );
        assert_eq!(parse(&line.replace("trireme", "trireme2")), None);
    }
}
