//! Access to a master from `init`: kubeconfigs, the default Pod Security level, and certificates with wrong dates.

use std::fs;
use std::time::{Duration, SystemTime};

use deploy::pki::Validity;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

use crate::support::machine::Machine;
use crate::support::sandbox::sandboxed;
use crate::support::{Kubectl, must, refused, succeeded, text, trireme, until};

const DAY: Duration = Duration::from_secs(86_400);
const ADMISSION: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins: [{name: PodSecurity, path: pod-security.yaml}]";
const POD_SECURITY: &str = "
apiVersion: pod-security.admission.config.k8s.io/v1beta1
kind: PodSecurityConfiguration
defaults: {enforce: baseline, enforce-version: v1.30, warn: restricted}
exemptions: {namespaces: [kube-system], usernames: [robot], runtimeClasses: [sandbox]}";

/// Runs a test with a machine that has an empty directory.
fn on_machine(test: &str, run: impl FnOnce(&Machine)) {
    sandboxed(&format!("needs_kubectl::access::{test}"), || {
        let dir = tempfile::tempdir().unwrap();
        let machine = Machine::new(dir.path(), "a", "192.0.2.1");
        fs::create_dir(&machine.dir).unwrap();
        run(&machine);
    });
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn needs_netns_cluster_kubeconfigs_are_written_offline_and_hold_no_state() {
    on_machine(
        "needs_netns_cluster_kubeconfigs_are_written_offline_and_hold_no_state",
        |master| {
            // Nothing listens at this URL, so commands must fall back to the master.
            let told = master.must(&[
                "init".into(),
                "--control-plane=https://localhost:7443".into(),
            ]);
            let dir = format!("--dir={}", master.dir.display());
            let run = |line: &str| must(&[words(line), vec![dir.as_str()]].concat());
            let admin = master.file("admin.kubeconfig");
            let original = fs::read_to_string(&admin).unwrap();
            fs::write(&admin, "[").unwrap();
            run("kubeconfig");
            assert_eq!(fs::read_to_string(&admin).unwrap(), original);
            fs::remove_file(&admin).unwrap();
            let jane = master.dir.join("jane");
            fs::write(
                &jane,
                run("kubeconfig --user=jane --group=a --group=b,O=ö --group=c --server=https://localhost:6443"),
            )
            .unwrap();
            for (flags, reason) in [
                ("--group=a", "--user"),
                ("--ttl=1h", "--user"),
                ("--user=", "must not be empty"),
                ("--user=a --ttl=86400", "from 1m to 365d"),
                ("--user=a --ttl=366d", "from 1m to 365d"),
            ] {
                let error = refused(&[vec!["kubeconfig", dir.as_str()], words(flags)].concat());
                assert!(error.contains(reason), "{flags}: {error}");
            }

            let _server = master.start(&told);
            let jane = Kubectl::of(jane);
            until("the master serves", || {
                jane.succeeds(&words("get --raw /readyz"))
            });
            let review =
                r#"{"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}"#;
            let user = jane.feed(
                &words("create --raw /apis/authentication.k8s.io/v1/selfsubjectreviews -f -"),
                review,
            );
            assert!(
                user.contains(r#"["a","b,O=ö","c","system:authenticated"]"#),
                "{user}"
            );
            assert!(
                jane.refused(&words("get secrets"))
                    .contains(r#"User "jane" cannot list"#)
            );
            run(&format!("backup save {}", master.file("saved")));
            assert!(run("token create --master").contains("join https://localhost:7443"));
            run("kubeconfig");
            assert_eq!(fs::read_to_string(&admin).unwrap(), original);
        },
    );
}

#[test]
fn needs_netns_renewal_keeps_the_contexts_of_the_admin_kubeconfig() {
    on_machine(
        "needs_netns_renewal_keeps_the_contexts_of_the_admin_kubeconfig",
        |master| {
            master.must(&["init".into()]);
            let kubectl = Kubectl::of(master.dir.join("admin.kubeconfig"));
            let config = |line: &str| kubectl.must(&words(&format!("config {line}")));
            config("set-cluster other --server=https://localhost:9");
            config("set-context other --cluster=other");
            config("set-context trireme --namespace=shop");
            config("use-context other");
            let (redacted, raw) = (config("view"), config("view --raw"));
            must(&[
                "certs",
                "renew",
                "--force",
                &format!("--dir={}", master.dir.display()),
            ]);
            assert_eq!(config("view"), redacted);
            assert_ne!(config("view --raw"), raw);
        },
    );
}

#[test]
fn needs_netns_cluster_pod_security_has_defaults_and_exemptions() {
    on_machine(
        "needs_netns_cluster_pod_security_has_defaults_and_exemptions",
        |master| {
            let file = master.file("admission.yaml");
            fs::write(&file, ADMISSION).unwrap();
            fs::write(master.file("pod-security.yaml"), POD_SECURITY).unwrap();
            let setting = format!("--set=admission-control-config-file={file}");
            let _server = master.start(&master.must(&["init".into(), setting]));
            let kubectl = master.is_served();
            kubectl.apply("apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {name: sandbox}\nhandler: kata");
            let warnings = |line: &str| {
                let output = kubectl.command(&words(line)).output().unwrap();
                succeeded(line, &output);
                text(&output.stderr)
            };
            let privileged = "run p --image=i --privileged --dry-run=server";
            for exempt in [
                "--namespace=kube-system",
                "--as=robot --as-group=system:masters",
                r#"--overrides={"apiVersion":"v1","spec":{"runtimeClassName":"sandbox"}}"#,
            ] {
                let line = format!("{privileged} {exempt}");
                until(&line, || kubectl.succeeds(&words(&line)));
                assert_eq!(warnings(&line), "");
            }
            let error = kubectl.refused(&words(privileged));
            assert!(
                error.contains(r#"violates PodSecurity "baseline:v1.30""#),
                "{error}"
            );
            let deployment = "create deployment d --image=i --dry-run=server";
            assert!(
                warnings(deployment).contains(r#"would violate PodSecurity "restricted:latest""#)
            );
            assert_eq!(
                warnings(&format!("{deployment} --namespace=kube-system")),
                ""
            );

            let label = |namespace: &str, level: &str| {
                warnings(&format!(
                    "label namespace {namespace} pod-security.kubernetes.io/enforce={level}"
                ))
            };
            assert_eq!(
                label("kube-system", "restricted"),
                "Warning: namespace \"kube-system\" is exempt from Pod Security, and the policy \
             (enforce=restricted:v1.30) will be ignored\n"
            );
            label("default", "privileged");
            until("the label overrides the default", || {
                kubectl.succeeds(&words(privileged))
            });
        },
    );
}

/// A certificate of the master's authority for this key, as a clock that is 300 days ahead would date it.
fn from_the_future(master: &Machine, key: &KeyPair) -> String {
    let read = |name| fs::read_to_string(master.file(name)).unwrap();
    let ca_key = KeyPair::from_pem(&read("pki/api-ca.key")).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&read("pki/api-ca.crt"), ca_key).unwrap();
    let mut params = CertificateParams::new([master.address.to_string()]).unwrap();
    params.not_before = (SystemTime::now() + 300 * DAY).into();
    params.not_after = (SystemTime::now() + 665 * DAY).into();
    params.signed_by(key, &issuer).unwrap().pem()
}

#[test]
fn needs_netns_cluster_certificates_from_the_future_are_replaced() {
    on_machine(
        "needs_netns_cluster_certificates_from_the_future_are_replaced",
        |master| {
            let told = master.must(&["init".into()]);
            let key = KeyPair::from_pem(&fs::read_to_string(master.file("pki/api.key")).unwrap())
                .unwrap();
            fs::write(master.file("pki/api.crt"), from_the_future(master, &key)).unwrap();
            let _server = master.start(&told);
            let kubectl = master.is_served();

            let node = Machine::new(master.dir.parent().unwrap(), "n", "192.0.2.2");
            let told = node.must(&[master.invite(&[]), vec!["--hollow".into()]].concat());
            let (file, key) = (node.dir.join("node.pem"), KeyPair::generate().unwrap());
            fs::rename(&file, node.file("node.pem.previous")).unwrap();
            fs::write(&file, from_the_future(master, &key) + &key.serialize_pem()).unwrap();
            let _agent = node.start(&told);
            until("the node registers", || {
                kubectl.succeeds(&words("get node n"))
            });
            assert!(Validity::of(&file).unwrap().contains(SystemTime::now()));
        },
    );
}

#[test]
fn needs_netns_cluster_an_expiring_authority_is_reported() {
    on_machine(
        "needs_netns_cluster_an_expiring_authority_is_reported",
        |master| {
            let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_after = (SystemTime::now() + 30 * DAY).into();
            fs::write(
                master.file("ca.crt"),
                params.self_signed(&key).unwrap().pem(),
            )
            .unwrap();
            fs::write(master.file("ca.key"), key.serialize_pem()).unwrap();
            let authorities = format!("--authorities={}", master.dir.display());
            let _server = master.start(&master.must(&["init".into(), authorities]));
            let metrics = master.is_served().must(&words("get --raw /metrics"));
            let series = r#"trireme_authority_expiration_timestamp_seconds{authority="api"} "#;
            let value = metrics
                .lines()
                .find_map(|line| line.strip_prefix(series))
                .unwrap();
            assert_eq!(
                value.parse::<f64>().unwrap() as i64,
                params.not_after.unix_timestamp()
            );

            let status = || {
                trireme(&["status", "--kubeconfig", &master.file("admin.kubeconfig")])
                    .output()
                    .unwrap()
            };
            until("the cluster is healthy", || status().status.success());
            let output = status();
            let all = text(&output.stdout) + &text(&output.stderr);
            assert!(
                all.contains("warning: authority api-ca expires at"),
                "{all}"
            );
            assert!(
                all.contains("authority peer-ca  ") && !all.contains("peer-ca expires"),
                "{all}"
            );
        },
    );
}
