//! Faults that an operator causes or repairs. Each ends only when the cluster has its full redundancy again.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::{Injection, blocking};
use crate::cluster::System;
use crate::dice::Dice;
use crate::faults::damage::{Damage, FileKind, TargetFile};
use crate::kubernetes::cluster::{Cluster, Host, Role, retry};
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::SECRETS;

/// The member restarts with an empty disk and its settings. It must not serve.
pub(super) async fn wipe(injection: Injection<'_>) -> Result<Value> {
    let host = injection.host()?;
    let _excused = host.service().excuse();
    let down = host.kill().await?;
    host.wipe().await?;
    drop(down);
    injection.hold().await;
    replace(injection.cluster, host).await
}

/// The member restarts with damaged files. It must repair itself, and never serve wrong data.
pub(super) async fn flip_bits(injection: Injection<'_>) -> Result<Value> {
    let host = injection.host()?;
    let _excused = host.service().excuse();
    let down = host.kill().await?;
    let disk = host.disk_lock.lock().await;
    let (data, mut dice) = (host.data(), injection.dice.fork(1));
    let flipped = blocking(move || flip(&data, &mut dice)).await?;
    drop((disk, down));
    injection.hold().await;
    let cluster = injection.cluster;
    // An earlier release cannot repair itself, and a witness serves no client that could see the repair.
    if cluster.plan().old_release().is_some() || host.role == Role::Witness {
        replace(cluster, host).await?;
    } else {
        cluster.wait_repaired(host).await?;
    }
    Ok(json!({"flipped": flipped}))
}

/// Removes a member and joins it again. Returns the end of its log before that.
async fn replace(cluster: &Cluster, host: &Host) -> Result<Value> {
    let detail = json!({"was_running": host.service().pid().is_some(), "last_line": host.service().last_line()});
    let down = host.kill().await?;
    cluster.remove_member(host).await?;
    cluster.rejoin(host, down).await?;
    Ok(detail)
}

/// Flips one bit in a log segment and one in a table, and returns their paths and offsets.
fn flip(data: &Path, dice: &mut Dice) -> Result<Vec<String>> {
    let system = System::Trireme(PathBuf::new(), String::new());
    let mut flipped = Vec::new();
    for kind in [FileKind::Log, FileKind::Table] {
        if let Some(path) = dice.pick(&kind.files(&system, data)?) {
            let offset = TargetFile::open(path)?.damage(Damage::Flip, dice)?;
            flipped.push(format!("{}:{offset}", path.strip_prefix(data)?.display()));
        }
    }
    Ok(flipped)
}

/// The master restarts with other key material under the same key names, and later with the right one.
pub(super) async fn wrong_key(mut injection: Injection<'_>) -> Result<Value> {
    let host = injection.host()?;
    let path = host.etc().join("pki/encryption.yaml");
    let right = fs::read_to_string(&path).context("read the encryption configuration")?;
    let wrong = with_other_secrets(&right, &mut injection.dice);
    ensure!(wrong != right, "{} has no key", path.display());
    store_a_secret(injection.cluster, host).await?;
    let _excused = host.service().excuse();
    restart_with(host, &path, &wrong).await?;
    injection.hold().await;
    let detail = json!({"was_running": host.service().pid().is_some()});
    restart_with(host, &path, &right).await?;
    injection.cluster.wait_member(host).await?;
    Ok(detail)
}

/// A master can tell that its key is wrong only by a Secret under the right one.
async fn store_a_secret(cluster: &Cluster, master: &Host) -> Result<()> {
    let secret = json!({"metadata": {"name": "chaos-key-check"}});
    let create = Request::create(SECRETS, "kube-system", secret);
    retry("a Secret to be stored", || async {
        let reply = cluster.api()?.send(master.index, &create).await;
        match reply.is(409) {
            true => Ok(()),
            false => reply.into_result().map(drop),
        }
    })
    .await
}

async fn restart_with(host: &Host, path: &Path, text: &str) -> Result<()> {
    let _down = host.kill().await?;
    let mut file = File::options().write(true).truncate(true).open(path)?;
    Ok(file.write_all(text.as_bytes())?)
}

fn with_other_secrets(configuration: &str, dice: &mut Dice) -> String {
    let lines = configuration.split_inclusive('\n');
    let lines = lines.map(|line| match line.split_once("secret: ") {
        Some((indent, _)) => {
            let key = [(); 4].map(|()| dice.bits().to_le_bytes()).concat();
            format!("{indent}secret: {}\n", STANDARD.encode(key))
        }
        None => line.to_owned(),
    });
    lines.collect()
}

/// Renews all certificates. Where the cluster allows it, also rotates the encryption key and the authorities.
pub(super) async fn rotate(injection: Injection<'_>) -> Result<Value> {
    let (cluster, founder) = (injection.cluster, injection.cluster.founder());
    let plan = cluster.plan();
    if plan.old_release().is_some() || plan.witness {
        // A rotation needs a finalized upgrade, and a witness would have to leave.
        renew(cluster).await?;
        injection.hold().await;
        return Ok(json!({"authorities": "kept"}));
    }
    renew(cluster).await?;
    operate(founder, &["secrets", "rotate"]).await?;
    operate(founder, &["certs", "rotate"]).await?;
    cluster.refresh_credentials()?;
    injection.hold().await;
    // Nodes take up to a minute to confirm, but do so at once when they start.
    let nodes = cluster.node_hosts();
    drop(try_join_all(nodes.iter().map(|node| node.stop())).await?);
    retry("the nodes to confirm the new authorities", || async {
        let status = operate(founder, &["certs", "status", "-o", "json"]).await?;
        let locked_out =
            serde_json::from_str::<Value>(&status)?["retirement"]["lockedOut"].to_string();
        ensure!(
            !nodes.iter().any(|node| locked_out.contains(&node.name)),
            "{locked_out}"
        );
        Ok(())
    })
    .await?;
    // The workloads have used the previous certificate within the last minutes.
    operate(founder, &["certs", "retire", "--force"]).await?;
    cluster.refresh_credentials()?;
    Ok(json!({"authorities": "replaced"}))
}

async fn renew(cluster: &Cluster) -> Result<()> {
    for master in cluster.masters() {
        operate(master, &["certs", "renew", "--force"]).await?;
    }
    cluster.refresh_credentials()
}

/// Repeats a command on a master until it succeeds, since other faults interrupt it.
async fn operate(master: &Host, words: &[&str]) -> Result<String> {
    let dir = format!("--dir={}", master.etc().display());
    let command = [words, &[&dir]].concat();
    retry(&words.join(" "), || master.trireme(&command)).await
}

/// Rolls the masters back to the earlier release one by one, and upgrades them again. The upgrade is never finalized.
pub(super) async fn roll_back_and_upgrade(injection: Injection<'_>) -> Result<Value> {
    let (cluster, plan) = (injection.cluster, injection.cluster.plan());
    let old = plan.old_release().context("there is no old binary")?;
    let masters = cluster.masters();
    let step = injection.lasts / u32::try_from(masters.len())?;
    for binary in [old, &plan.binary] {
        for master in &masters {
            cluster.switch_release(master, binary).await?;
            tokio::time::sleep(step).await;
        }
    }
    Ok(Value::Null)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_bit_flips_in_the_written_part_of_each_kind_of_file() {
        let dir = tempfile::tempdir().unwrap();
        let before = [vec![0xff; 8], vec![0; 4096]].concat();
        let names = ["wal/1.wal", "db/0/2.sst", "identity.json"];
        let paths = names.map(|name| dir.path().join(name));
        for path in &paths {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, &before).unwrap();
        }
        assert_eq!(flip(dir.path(), &mut Dice::new(1)).unwrap().len(), 2);
        let bits = paths.map(|path| {
            let after = fs::read(path).unwrap();
            assert_eq!(after[8..], before[8..]);
            after[..8]
                .iter()
                .map(|byte| byte.count_zeros())
                .sum::<u32>()
        });
        assert_eq!(bits, [1, 1, 0]);
    }

    #[test]
    fn a_wrong_key_keeps_its_name_and_length() {
        let right = format!(
            "- name: a\n  secret: {}\n- identity: {{}}\n",
            STANDARD.encode([7; 32])
        );
        let wrong = with_other_secrets(&right, &mut Dice::new(1));
        assert_eq!(wrong.len(), right.len());
        let differs = right.lines().zip(wrong.lines()).map(|(a, b)| a != b);
        assert_eq!(differs.collect::<Vec<_>>(), [false, true, false]);
    }
}
