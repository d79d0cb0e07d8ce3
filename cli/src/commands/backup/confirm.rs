//! `trireme backup confirm`: releases what waits after a restore. The record changes last, so the command can be repeated.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use raft_store::Store;
use raft_store::pb::mvccpb::KeyValue;
use services::restore::{Held, Kind, Record};
use services::store_key;

use crate::base::client::Client;
use crate::base::output::{complain, confirm, printable, say};
use crate::base::this_master::ThisMaster;

const DAMAGED: &str = "the record of the restore is damaged, so it is unknown which members have not followed, and which \
    Nodes and Jobs had been deleted (--forget-missing confirms without it)";

pub(super) async fn run(dir: &Path, forget_missing: bool, yes: bool) -> Result<()> {
    let master = ThisMaster::open(dir)?;
    let client = Client::new(&master.connection())?;
    let cluster = master.cluster().await?;
    let api = cluster.client()?;
    let stored = store_key::read(&client.store, Record::KEY)
        .await
        .context("cannot read the record of the restore")?;
    let cluster_id = cluster_id(&client).await?;
    let mut held = Held::list(&api, &Kind::ALL)
        .await
        .context("cannot list what waits")?;
    if stored.is_none() && held.is_empty() {
        say("no restore waits for a confirmation");
        return Ok(());
    }
    let is_damaged = stored.iter().any(|pair| Record::decode(pair).is_err());
    let record = stored.map(|pair| decode(&pair, forget_missing));
    let mut record = record.transpose()?.unwrap_or_default();
    if is_damaged {
        complain(&format!("warning: {DAMAGED}"));
    }
    record.observe(&client.members().await?);
    say(&plan(&held, &record, forget_missing));
    if !yes {
        confirm("confirm")?;
    }
    ensure!(
        self::cluster_id(&client).await? == cluster_id,
        "the cluster was restored again: nothing was done"
    );

    release(&api, &held, &record).await?;
    held.retain(|one| one.awaits_nodes(&record));
    machines::pools::confirm_restore(&api, cluster_id)
        .await
        .context("cannot annotate the node pools")?;
    // Members may have followed meanwhile.
    if let Some(pair) = store_key::read(&client.store, Record::KEY).await? {
        let mut record = decode(&pair, forget_missing)?;
        // If the last node has reported meanwhile, the masters leave the rest to this command.
        release(&api, &held, &record).await?;
        record.is_confirmed = true;
        record.revived.clear();
        record.missing_members.retain(|_| !forget_missing);
        record
            .write(&client.store, pair.mod_revision)
            .await
            .context("run the command again")?;
    }
    say("the restore is confirmed");
    Ok(())
}

/// A damaged record may be given up, unlike one in a later format.
fn decode(pair: &KeyValue, forget_missing: bool) -> Result<Record> {
    match Record::decode(pair) {
        Err(error) if error.is::<serde_json::Error>() => match forget_missing {
            true => Ok(Record {
                revision: pair.mod_revision,
                ..Record::default()
            }),
            false => Err(error.context(DAMAGED)),
        },
        result => result,
    }
}

async fn cluster_id(client: &Client) -> Result<u64> {
    Ok(client
        .store
        .status()
        .await?
        .header
        .unwrap_or_default()
        .cluster_id)
}

fn has_departed(held: &Held, record: &Record) -> bool {
    held.kind == Kind::Node && held.is_revived(record)
}

fn plan(held: &[Held], record: &Record, forget_missing: bool) -> String {
    let mut lines = vec!["The confirmation will:".to_owned()];
    for one in held.iter().filter(|one| one.is_waiting) {
        let action = match one.kind {
            Kind::Pod if one.is_stopping() => {
                "still wait until a node that joined after the backup has stopped the pod (if that machine is off, delete the pod by force)"
            }
            Kind::Pod if one.awaits_nodes(record) => {
                "start the pod a minute after the last node has reported"
            }
            Kind::Claim if one.awaits_nodes(record) => {
                "schedule the pods of the claim a minute after the last node has reported"
            }
            Kind::StatefulSet if one.awaits_nodes(record) => {
                "create the StatefulSet's pods a minute after the last node has reported"
            }
            Kind::Claim => "schedule the pods of the claim",
            Kind::StatefulSet => "create the StatefulSet's pods",
            Kind::Node if has_departed(one, record) => "delete the Node of a machine that had left",
            Kind::Node => "let fencing, if it is on, POWER OFF the node unless it reports",
            Kind::Volume => "ERASE the volume, once it has no claim",
            Kind::Pod => "start or replace the pod",
            Kind::Job if one.is_revived(record) || one.is_copy() => {
                "RUN AGAIN the Job that had been deleted, and may have finished"
            }
            Kind::Job => "continue the Job from its restored progress",
            Kind::CronJob => "make up for any missed run of the CronJob",
        };
        lines.push(format!("{action}: {}", printable(&one.name)));
    }
    // The restore of a namespace leaves no record.
    if record.revision > 0 {
        lines.push("let node pools remove machines from before the restore".into());
    }
    lines.extend(record.awaited_nodes.iter().flatten().map(|name| {
        format!("still wait for the node (if it is off, delete its Node or taint it out-of-service): {}", printable(name))
    }));
    let action = if forget_missing {
        "stop expecting"
    } else {
        "still expect"
    };
    lines.extend(
        record
            .missing_members
            .iter()
            .map(|url| format!("{action} the member at {url}")),
    );
    lines.join("\n  ")
}

async fn release(api: &kube::Client, held: &[Held], record: &Record) -> Result<()> {
    let mut failures = 0;
    for one in held.iter().filter(|one| !one.awaits_nodes(record)) {
        let released = match has_departed(one, record) {
            true => one.delete_if_silent(api, record.revision).await,
            false => one.release(api).await,
        };
        match released {
            Ok(()) => {}
            // A webhook may reject some objects only.
            Err(error @ kube::Error::Api(_)) => {
                failures += 1;
                complain(&format!(
                    "{:?} {}: {}",
                    one.kind,
                    one.name,
                    client::errors::message(&error)
                ));
            }
            Err(error) => {
                return Err(error).context("the API does not respond: run the command again");
            }
        }
    }
    ensure!(
        failures == 0,
        "{failures} objects still wait: correct the errors and run the command again"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_damaged_record_is_given_up_and_only_on_request() {
        let pair = |value: &'static str| KeyValue {
            value: value.into(),
            mod_revision: 7,
            ..KeyValue::default()
        };
        for value in ["{", r#"{"format":1,"cluster":0,"value":{}}"#] {
            let error = decode(&pair(value), false).unwrap_err();
            assert_eq!(error.to_string(), DAMAGED);
            let record = decode(&pair(value), true).unwrap();
            assert!(plan(&[], &record, true).contains("node pools"));
        }
        let later = pair(r#"{"format":2,"cluster":0,"value":{}}"#);
        assert!(decode(&later, true).is_err());
    }
}
