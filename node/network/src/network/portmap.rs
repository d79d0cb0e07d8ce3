//! Deletes `portmap`'s rules for sandboxes that are gone. Loading saved iptables rules, as netfilter-persistent does at
//! boot, brings them back, and they hide the rules of the port's next pod.

use std::io;

use node_base::command;
use node_base::context::Context;

use super::{Family, cni};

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
    let listing = match command::iptables(&program, &["-t", "nat", "-S", CHAIN]).await {
        Err(error) if is_missing_chain(&error) => return Ok(false),
        result => result?,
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

/// Without the program or the table, `portmap` cannot have made the chain.
fn is_missing_chain(error: &io::Error) -> bool {
    // iptables-nft 1.8.9 calls a missing chain incompatible.
    let signs = ["No chain/", "does not exist", "is incompatible"];
    let text = error.to_string();
    error.kind() == io::ErrorKind::NotFound || signs.iter().any(|sign| text.contains(sign))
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
    fn a_failed_listing_is_not_a_missing_chain() {
        for (text, is_missing) in [
            ("No chain/target/match by that name.", true),
            ("chain `C' in table `nat' is incompatible", true),
            ("Another app is currently holding the xtables lock.", false),
            ("Permission denied (you must be root)", false),
        ] {
            assert_eq!(
                is_missing_chain(&io::Error::other(text)),
                is_missing,
                "{text}"
            );
        }
        assert!(is_missing_chain(&io::ErrorKind::NotFound.into()));
        assert!(!is_missing_chain(&io::ErrorKind::TimedOut.into()));
    }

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
