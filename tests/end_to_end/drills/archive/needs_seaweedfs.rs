//! Backups in S3. SeaweedFS runs on a host of the drill. `RELAY_SEED=N` repeats the faults of an earlier run.

use std::fs;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use seams::{RealRng, Rng};

use super::relay::Relay;
use super::{list, status, wait_archived, wait_for_warning};
use crate::drills::{Host, Load, drill};
use crate::support::{Talk, eventually, signal, until};

const TARGET: &str = "s3://backups/production";
const ENDPOINT: &str = "https://127.0.0.1:8443";
pub(crate) const CREDENTIALS: &str = "AWS_ACCESS_KEY_ID=drill\nAWS_SECRET_ACCESS_KEY=right\n";
const IDENTITIES: &str = r#"{"identities": [{"name": "drill", "actions": ["Admin", "Read", "Write", "List"],
    "credentials": [{"accessKey": "drill", "secretKey": "right"}]}]}"#;

/// Starts the server at one of the host's addresses with a self-signed certificate in `s3.crt`, and creates the bucket.
pub(crate) fn start_s3(host: &Host, ip: &str) -> Talk {
    let weed = std::env::var("SEAWEEDFS").expect("SEAWEEDFS names the `weed` program");
    let pair = rcgen::generate_simple_self_signed([ip.to_string()]).unwrap();
    fs::write(host.path("s3.crt"), pair.cert.pem()).unwrap();
    fs::write(host.path("s3.key"), pair.signing_key.serialize_pem()).unwrap();
    fs::write(host.path("s3.json"), IDENTITIES).unwrap();
    let server = host.spawn(&format!(
        "mkdir s3; mount -t tmpfs tmpfs s3; exec {weed} server -dir=s3 -ip={ip} -ip.bind={ip} \
         -master.telemetry=false -master.volumeSizeLimitMB=64 -master.electionTimeout=1s -volume.max=30 \
         -filer.localSocket=/run/filer.sock -s3 -s3.config=s3.json -s3.localSocket=/run/s3.sock -s3.port.iceberg=0 \
         -s3.port.https=8443 -s3.cert.file=s3.crt -s3.key.file=s3.key > s3.log 2>&1"
    ));
    until("the bucket is created", || {
        host.succeeds(&format!(
            "curl -fs -X PUT --aws-sigv4 aws:amz:us-east-1:s3 --user drill:right \
             -H 'x-amz-bucket-object-lock-enabled: true' \
             -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' http://{ip}:8333/backups"
        ))
    });
    server
}

/// Makes a backup take several parts.
fn create_large_objects(master: &Host) {
    fs::write(master.path("large"), "x".repeat(900_000)).unwrap();
    let large = format!("--from-file={}", master.path("large").display());
    for number in 0..10 {
        let name = format!("large-{number}");
        master
            .kubectl()
            .must(&["create", "configmap", &name, &large]);
    }
}

#[test]
#[ignore = "half a minute: make soak"]
fn soak_a_master_is_restored_from_s3() {
    drill(|site| {
        let master = site.host("m1");
        let s3 = start_s3(&master, "127.0.0.1");
        let address = &master.address;
        master.sh(&format!(
            "trireme init --address {address} --set backup-target={TARGET} --set backup-s3-endpoint={ENDPOINT} \
             --set backup-s3-ca-file=$PWD/s3.crt"
        ));
        let variables = master.path("/etc/trireme/server.env");
        fs::write(&variables, CREDENTIALS.replace("right", "wrong")).unwrap();
        master.start();
        master.wait_ready();
        wait_for_warning(&master, "SignatureDoesNotMatch");

        create_large_objects(&master);
        fs::write(&variables, CREDENTIALS).unwrap();
        master.restart();
        until("there is a backup", || {
            status(&master)["bytes"].as_u64() > Some(9_000_000)
        });

        // A target that hangs delays no write, and the archive catches up.
        let load = Load::start(&[&master]);
        signal(s3.pid(), Signal::SIGSTOP);
        until("the archive lags", || {
            status(&master)["archiveLagSeconds"].as_f64() > Some(6.0)
        });
        load.wait_for(20);
        signal(s3.pid(), Signal::SIGCONT);
        let history = load.stop();
        wait_archived(&master, &history);
        // Among them would be one about conditional writes.
        until("there are no warnings", || {
            status(&master)["warnings"]
                .as_array()
                .is_some_and(Vec::is_empty)
        });

        master.sh("trireme backup secret > backup.secret");
        let saved = "s3://backups/manual/monday.backup";
        master.sh(&format!(
            "trireme backup save {saved}; trireme backup verify {saved} --secret-file backup.secret"
        ));
        master.sh(&format!("trireme backup restore {saved} --data-dir copy"));
        master.sh(&format!(
            "trireme backup get configmap large-0 -o name --from {saved}"
        ));
        // The credentials and the CA are the master's.
        let listed = master.sh(&format!(
            "AWS_METADATA_ENDPOINT=http://127.0.0.1:1 trireme backup list {TARGET} --s3-endpoint {ENDPOINT}"
        ));
        assert!(listed.contains("any point from"), "{listed}");
        let missing = master.fails(&format!("trireme backup status {saved}.typo"));
        assert!(missing.contains("there is no object"), "{missing}");
        // A file with the target's name would hide the target from a restore.
        let beside = master.sh(&format!("trireme backup save {TARGET}"));
        assert!(beside.contains(&format!("{TARGET}/trireme-")), "{beside}");
        master.kill();
        master.sh("find /etc/trireme /var/lib/trireme -mindepth 1 -delete");
        let export = format!("export {}", CREDENTIALS.replace('\n', " "));
        let restore = format!(
            "{export}; trireme backup restore {TARGET} --s3-endpoint {ENDPOINT} --secret-file backup.secret \
             --address {address}"
        );
        let untrusted = master.fails(&restore);
        assert!(untrusted.contains("certificate"), "{untrusted}");
        master.sh(&format!("{restore} --s3-ca-file s3.crt"));
        fs::write(&variables, CREDENTIALS).unwrap();
        master.start();
        master.wait_ready();
        history.assert_kept(&master);
        until("the restored cluster has its own folder", || {
            list(&master, "").len() == 2
        });
    });
}

#[test]
#[ignore = "five minutes: make soak"]
fn soak_backups_and_a_restore_outlast_a_faulty_relay() {
    const OUTAGE: Duration = Duration::from_secs(130);
    drill(|site| {
        let seed = std::env::var("RELAY_SEED").map_or(RealRng.next_u64(), |it| it.parse().unwrap());
        println!("RELAY_SEED={seed}");
        let s3 = site.host("s3");
        let _server = start_s3(&s3, &s3.address);
        let endpoint = format!("http://{}:8333", s3.address);
        let relay = Relay::start(format!("{}:8333", s3.address), seed);
        let [credentials, secret] =
            ["credentials", "secret"].map(|name| site.dir().join(name).display().to_string());
        fs::write(&credentials, CREDENTIALS).unwrap();
        let masters = site.cluster(
            3,
            &format!(
                "--set backup-target={TARGET} --set backup-s3-endpoint={endpoint} --set backup-s3-proxy={} \
                 --set backup-s3-credentials-file={credentials} --set backup-interval=10s --set backup-retention=2 \
                 --set backup-history=10s",
                Relay::url()
            ),
        );
        let m1 = &masters[0];
        m1.sh(&format!("trireme backup secret >{secret}"));
        // The test's own view of the bucket does not pass the relay.
        let flags = format!("--s3-endpoint {endpoint} --s3-credentials-file {credentials}");
        let folder = || {
            list(&s3, &format!("{TARGET} {flags}"))
                .pop()
                .unwrap_or_default()
        };
        let objects = || {
            s3.sh(&format!(
                "curl -fs --aws-sigv4 aws:amz:us-east-1:s3 --user drill:right \
                 -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' {endpoint}/backups"
            ))
        };

        let load = Load::start(&Vec::from_iter(&masters));
        let first = eventually("there is a backup", || {
            Some(folder()["backups"][0]["file"].as_str()?.to_string())
        });
        create_large_objects(m1);
        until("there is a backup of several parts", || {
            status(m1)["bytes"].as_u64() > Some(9_000_000)
        });
        until("the first backup is deleted", || {
            !objects().contains(&first)
        });
        // Retention keeps the last 32.
        for number in [12, 24, 36] {
            until("the archive grows", || {
                objects().contains(&format!("/{number:012}.segment"))
            });
        }
        until("the first segment is deleted", || {
            !objects().contains("/000000000000.segment")
        });
        let history = load.stop();
        let last = history.writes.last().unwrap().revision;
        until("the last write is archived", || {
            status(m1)["archiveRevision"].as_u64() >= Some(last)
        });
        let saved = "s3://backups/manual/monday.backup";
        m1.sh(&format!(
            "trireme backup save {saved}; trireme backup verify {saved} --secret-file {secret}"
        ));
        masters.iter().for_each(Host::wipe);
        let folder = folder();
        assert_eq!(folder["problems"], serde_json::json!([]), "{folder}");
        assert_eq!(folder["windows"].as_array().unwrap().len(), 1, "{folder}");

        relay.arm_outage(OUTAGE);
        let (new, start) = (site.host("new"), Instant::now());
        let printed = new.sh(&format!(
            "trireme backup restore {TARGET} {flags} --s3-proxy {} --secret-file {secret} --address {} 2>&1",
            Relay::url(),
            new.address
        ));
        assert!(start.elapsed() > OUTAGE);
        assert!(printed.contains("waiting up to"), "{printed}");
        fs::remove_file(&credentials).unwrap();
        new.start();
        new.wait_ready();
        history.assert_kept(&new);
        until(
            "the restored master backs up with what it inherited",
            || status(&new)["ageSeconds"].is_u64(),
        );
        let counts = relay.counts();
        println!("{counts:?}");
        assert_eq!(counts.len(), 6, "a kind of fault did not occur");
    });
}
