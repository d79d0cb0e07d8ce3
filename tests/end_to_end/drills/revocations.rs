//! Every kind of restore keeps revoked access revoked, as `docs/operate/backups.md` describes it.

use super::{Host, Site, drill};
use crate::support::{eventually, text, until};

const IN_PLACE: &str = "trireme backup restore --in-place --yes";
const ETCDCTL: &str = "etcdctl --command-timeout 30s --endpoints https://10.0.0.1:2379 --cacert /etc/trireme/pki/ca.crt \
    --cert /etc/trireme/pki/admin.crt --key /etc/trireme/pki/admin.key";
/// Debian's etcdctl lacks `auth status`.
const AUTH_STATUS: &str = "curl -sk --noproxy '*' --cert /etc/trireme/pki/admin.crt --key /etc/trireme/pki/admin.key \
    https://10.0.0.1:2379/v3/auth/status -d {}";

/// The tokens of the namespace `shop`, and a point at which all of them work.
struct Shop {
    revision: String,
    kept: String,
    /// Of a deleted token Secret, of a deleted account, and one that is bound to a deleted Secret.
    revoked: [String; 3],
}

#[track_caller]
fn kubectl(master: &Host, line: &str) -> String {
    let shop = master.kubectl().with(&["--namespace=shop"]);
    shop.must(&Vec::from_iter(line.split_whitespace()))
}

fn token_secret(master: &Host, name: &str) -> String {
    let annotations = serde_json::json!({"kubernetes.io/service-account.name": "ci"});
    let secret = serde_json::json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
        "metadata": {"namespace": "shop", "name": name, "annotations": annotations},
    });
    master
        .kubectl()
        .feed(&["create", "-f", "-"], &secret.to_string());
    until("the Secret has a token", || {
        !kubectl(
            master,
            &format!("get secret {name} -o=jsonpath={{.data.token}}"),
        )
        .is_empty()
    });
    let template = "--template={{.data.token|base64decode}}";
    kubectl(master, &format!("get secret {name} {template}"))
}

fn create_shop(master: &Host) -> Shop {
    until("there is a backup", || {
        master.succeeds("trireme backup get ns default")
    });
    for line in [
        "create namespace shop",
        "create serviceaccount ci",
        "create serviceaccount app",
        "create secret generic anchor",
        "create role reader --verb=get --resource=secrets,configmaps",
        "create rolebinding team --role=reader --user=jane --user=joe",
        "create rolebinding admins --clusterrole=admin --user=ann",
    ] {
        kubectl(master, line);
    }
    let bound = "create token ci --bound-object-kind=Secret --bound-object-name=anchor";
    let revoked = [
        token_secret(master, "leaked"),
        kubectl(master, "create token app"),
        kubectl(master, bound),
    ];
    let kept = token_secret(master, "kept");
    assert!(revoked.iter().all(|token| is_valid(master, token)));
    master.sh("trireme backup save b; trireme backup secret >secret");
    let revision = mark(master, "before");
    Shop {
        revision,
        kept,
        revoked,
    }
}

/// Waits until the archive has all earlier writes, and returns a revision after them.
fn mark(master: &Host, name: &str) -> String {
    let version = "-o=jsonpath={.metadata.resourceVersion}";
    let revision = master
        .kubectl()
        .must(&["create", "configmap", name, version]);
    until("the write is archived", || {
        master.succeeds(&format!("trireme backup get configmap {name}"))
    });
    revision
}

fn revoke(master: &Host) {
    for line in [
        "delete secret leaked anchor",
        "delete serviceaccount app",
        "delete rolebinding admins",
        r#"patch rolebinding team --type=json -p [{"op":"remove","path":"/subjects/0"}]"#,
        r#"patch role reader --type=json -p [{"op":"replace","path":"/rules/0/resources","value":["configmaps"]}]"#,
    ] {
        kubectl(master, line);
    }
}

fn is_valid(master: &Host, token: &str) -> bool {
    let review = serde_json::json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token.trim()},
    });
    let create = [
        "create",
        "--validate=false",
        "-f",
        "-",
        "-o=jsonpath={.status.authenticated}",
    ];
    master.kubectl().feed(&create, &review.to_string()) == "true"
}

/// Whether jane, joe and ann may get ConfigMaps, and joe Secrets.
fn permissions(master: &Host) -> [bool; 4] {
    [
        ("jane", "configmaps"),
        ("joe", "configmaps"),
        ("ann", "configmaps"),
        ("joe", "secrets"),
    ]
    .map(|(user, resource)| {
        let line = ["auth", "can-i", "get", resource, "-n", "shop", "--as", user];
        eventually("the API decides", || {
            match text(&master.kubectl().command(&line).output().unwrap().stdout).trim() {
                "" => None,
                answer => Some(answer == "yes"),
            }
        })
    })
}

#[track_caller]
fn assert_held_back(master: &Host, shop: &Shop, plan: &str) {
    for words in [
        "shop/leaked",
        "shop/app",
        "shop/admins",
        "shop/reader",
        "shop/team: User \"jane\"",
        "--regrant",
    ] {
        assert!(plan.contains(words), "{words} is not in:\n{plan}");
    }
    assert_eq!(permissions(master), [false, true, false, false]);
    assert_tokens_invalid(master, shop);
}

#[track_caller]
fn assert_tokens_invalid(master: &Host, shop: &Shop) {
    // A server that has not restarted remembers a valid token for some seconds.
    until("the revoked tokens are invalid", || {
        !shop.revoked.iter().any(|token| is_valid(master, token))
    });
    kubectl(master, "get secret/anchor secret/kept");
    assert!(is_valid(master, &kubectl(master, "create token app")));
}

#[test]
fn a_restore_in_place_keeps_revocations_and_regrants_only_permissions() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        master.sh("trireme token generate >join; trireme token create --master --secret-file join");
        master.sh(&format!("{ETCDCTL} user add former --no-password"));
        let shop = create_shop(master);
        revoke(master);
        master.sh(&format!("{ETCDCTL} user delete former"));
        let tokens =
            "get secrets -n kube-system --field-selector=type=bootstrap.kubernetes.io/token";
        kubectl(master, &tokens.replace("get", "delete"));
        kubectl(master, "delete clusterrolebinding system:kube-scheduler");
        let users = || master.sh(&format!("{ETCDCTL} user list"));

        let refusal = master.fails(&format!("TMPDIR=/missing {IN_PLACE} b"));
        assert!(refusal.contains("only --force"), "{refusal}");

        let plan = master.sh(&format!("{IN_PLACE} b"));
        master.wait_ready();
        assert_held_back(master, &shop, &plan);
        assert!(is_valid(master, &shop.kept));
        assert!(
            plan.contains("store user former") && !plan.contains("kube-scheduler"),
            "{plan}"
        );
        assert_eq!(users(), "");
        kubectl(master, "get clusterrolebinding system:kube-scheduler");

        master.sh(&format!("{IN_PLACE} b --regrant"));
        master.wait_ready();
        assert_eq!(permissions(master), [true; 4]);
        assert_eq!(users(), "former\n");
        assert_tokens_invalid(master, &shop);
        assert_eq!(kubectl(master, &format!("{tokens} -o name")), "");
    });
}

#[test]
fn no_restore_turns_the_stores_authentication_off() {
    drill(|site: &Site| {
        let (master, other) = (&site.cluster(1, "")[0], site.host("other"));
        let dir = site.dir().display();
        other.sh(&format!("trireme init --address {}", other.address));
        other.start();
        other.wait_ready();
        kubectl(
            &other,
            "create clusterrolebinding own --clusterrole=view --user=jane",
        );
        other.sh(&format!(
            "cd {dir}; trireme backup save other.backup; trireme backup secret >other.secret"
        ));
        other.kill();
        master.sh("trireme backup save b; trireme backup secret >secret");
        mark(master, "saved");
        master.sh(&format!(
            "{ETCDCTL} user add root:secret; {ETCDCTL} auth enable"
        ));

        let assert_login = |backup: &str| {
            master.wait_ready();
            let status = master.sh(AUTH_STATUS);
            assert!(status.contains(r#""enabled":true"#), "{backup}: {status}");
        };
        until("a full backup has the users", || {
            master.succeeds("grep -rq 'requiresLogin.: true' /var/lib/trireme/store-backups")
        });
        master.stop();
        master.sh(&format!(
            "trireme reset --yes --force; trireme backup restore b --secret-file secret --address {}",
            master.address
        ));
        master.start();
        assert_login("onto a new machine");

        let foreign = format!("{dir}/other.backup --secret-file {dir}/other.secret --force");
        for backup in ["b --regrant", foreign.as_str()] {
            master.sh(&format!("{IN_PLACE} {backup}"));
            assert_login(backup);
        }
        kubectl(master, "get clusterrolebinding own");
    });
}

#[test]
fn a_restore_from_the_archive_has_the_stores_users_of_its_point() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        master.sh("trireme backup secret >secret");
        until("a full backup has no users", || {
            master.succeeds("ls /var/lib/trireme/store-backups/*/backups/*.json")
        });
        master.sh(&format!(
            "{ETCDCTL} user add kept:a; {ETCDCTL} user add former:b"
        ));
        mark(master, "added");
        master.sh(&format!("{ETCDCTL} user delete former"));
        mark(master, "deleted");
        master.stop();
        master.sh(&format!(
            "trireme reset --yes --force; trireme backup restore /var/lib/trireme/store-backups --secret-file secret --address {}",
            master.address
        ));
        master.start();
        master.wait_ready();
        assert_eq!(master.sh(&format!("{ETCDCTL} user list")), "kept\n");
    });
}

#[test]
fn a_namespace_returns_with_what_it_had_when_it_was_deleted() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        let shop = create_shop(master);
        revoke(master);
        let restore = "trireme backup restore b --namespace shop --overwrite --yes";
        assert_held_back(master, &shop, &master.sh(restore));

        kubectl(master, "delete namespace shop");
        mark(master, "deleted");
        assert_held_back(master, &shop, &master.sh(restore));
        master.sh(&format!("{restore} --regrant"));
        assert_eq!(permissions(master), [true; 4]);

        kubectl(master, "delete rolebinding admins");
        // The restore itself waits until the archive has both deletions.
        kubectl(master, "delete namespace shop");
        master.sh(&format!("{IN_PLACE} b"));
        master.wait_ready();
        assert_eq!(permissions(master), [true, true, false, true]);
        assert_tokens_invalid(master, &shop);
    });
}

#[test]
fn a_gap_in_the_archive_hides_no_revocation_in_a_deleted_namespace() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        let shop = create_shop(master);
        revoke(master);
        // As after `backup-history`, the archive begins later than the revocations.
        master.stop();
        master.sh("rm -r /var/lib/trireme/store-backups/*");
        master.start();
        master.wait_ready();
        mark(master, "gap");
        kubectl(master, "delete namespace shop");
        mark(master, "deleted");

        let plan = master.sh("trireme backup restore b --namespace shop --dry-run");
        assert!(plan.contains("shop/admins: deleted"), "{plan}");
        let plan = master.sh(&format!("{IN_PLACE} b"));
        master.wait_ready();
        assert_held_back(master, &shop, &plan);
        assert!(is_valid(master, &shop.kept));
        assert!(!plan.contains("the deleted namespace"), "{plan}");
    });
}

#[test]
fn a_lost_cluster_learns_its_revocations_from_the_archive() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        let shop = create_shop(master);
        revoke(master);
        mark(master, "revoked");
        master.stop();
        master.sh("trireme reset --yes --force; cp -a /var/lib/trireme/store-backups target");

        let earlier = format!(
            "trireme backup restore target --secret-file secret --at {}",
            shop.revision
        );
        let plan = master.sh(&format!("{earlier} --data-dir alone"));
        assert!(plan.contains("shop/leaked"), "{plan}");
        let members = "--name a --initial-cluster a=https://a:2380,b=https://b:2380";
        let refusal = master.fails(&format!("{earlier} --data-dir one-of-two {members}"));
        assert!(refusal.contains("leave out --initial-cluster"), "{refusal}");
        let plan = master.sh("trireme backup restore b --data-dir from-file");
        assert!(plan.contains("unknown what was revoked"), "{plan}");

        // The file is compared with the default target, which a reset keeps.
        for restore in ["trireme backup restore b --secret-file secret", &earlier] {
            let plan = master.sh(&format!("{restore} --address {}", master.address));
            master.start();
            master.wait_ready();
            assert_held_back(master, &shop, &plan);
            assert!(is_valid(master, &shop.kept));
            master.stop();
            master.sh("trireme reset --yes --force");
        }
    });
}
