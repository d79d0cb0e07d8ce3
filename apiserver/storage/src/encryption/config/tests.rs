//! Configurations that upstream accepts and rejects.

use super::*;

const START: &str =
    "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n";
const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

fn read(rules: &str) -> Result<Vec<Rule>, String> {
    parse(format!("{START}{}", rules.replace("KEY", KEY)).as_bytes())
}

#[track_caller]
fn assert_rejected(rules: &str, want: &str) {
    let error = read(rules).err().unwrap_or_default();
    assert!(
        error.contains(want) && !error.contains(KEY),
        "{rules}: {error}"
    );
}

#[test]
fn resources_are_matched_by_name_group_or_all() {
    let rules = read(
        "
- resources: [secrets, deployments.apps, '*.batch']
  providers: [{identity: {}}]
- resources: ['*.']
  providers: [{kms: {apiVersion: v2, name: k, endpoint: 'unix:///run/k', timeout: 1s}}]
- resources: ['*.*']
  providers:
  - secretbox:
      keys:
      - name: a
        secret: |
          KEY
  - kms: {apiVersion: v2, name: l, endpoint: 'unix:///@l'}
",
    );
    let rules = rules.unwrap();
    for (group, resource, want) in [
        ("", "secrets", 0),
        ("apps", "deployments", 0),
        ("batch", "jobs", 0),
        ("", "configmaps", 1),
        ("apps", "daemonsets", 2),
        ("x.io", "secrets", 2),
    ] {
        let matches = |rule: &Rule| {
            rule.resources
                .iter()
                .any(|one| one.matches(group, resource))
        };
        assert_eq!(
            rules.iter().position(matches),
            Some(want),
            "{group} {resource}"
        );
    }
    let ([Provider::Kms(first)], [Provider::Local(prefix, _), Provider::Kms(second)]) =
        (&*rules[1].providers, &*rules[2].providers)
    else {
        panic!("other providers")
    };
    assert_eq!((&*first.socket, first.timeout.as_secs()), ("/run/k", 1));
    assert_eq!((&*second.socket, second.timeout), ("\0l", KMS_TIMEOUT));
    assert_eq!(prefix, "k8s:enc:secretbox:v1:a:");
}

#[test]
fn resource_names_that_would_encrypt_nothing_are_rejected() {
    assert_rejected("", "resources: Required value");
    for (resources, want) in [
        (
            "[Secrets]",
            r#"resources[0].resources[0]: Invalid value: "Secrets": resource name should not"#,
        ),
        ("secrets", "resources[0].resources"),
        ("[]", "at least one resources[0].resources is required"),
        ("['*']", "use '*.' to encrypt"),
        ("[serviceipallocations]", "do not have REST API/s"),
        ("[events.events.k8s.io]", "Use 'events' instead"),
        ("[ingresses.extensions]", "has been removed"),
        ("['secrets.*']", "across groups"),
        ("[secrets, secrets.]", "multiple times"),
        ("[secrets, '*.']", "overlapping resources"),
        ("['*.*', a.apps]", "overlapping resources"),
        (
            "[a], resource: [b]",
            r#"unknown field "resources[0].resource""#,
        ),
    ] {
        let rule = format!("- {{resources: {resources}, providers: [{{identity: {{}}}}]}}");
        assert_rejected(&rule, want);
    }
    let masked = "
- {resources: ['*.'], providers: [{identity: {}}]}
- {resources: [secrets], providers: [{aescbc: {keys: [{name: a, secret: KEY}]}}]}";
    assert_rejected(
        masked,
        r#"resource "secrets" is masked by earlier rule "*.""#,
    );
}

#[test]
fn wrong_providers_are_rejected() {
    let kms =
        |more: &str| format!("{{kms: {{name: k, apiVersion: v2, endpoint: 'unix:///x'{more}}}}}");
    for (providers, want) in [
        ("", "resources[0].providers: Required value"),
        ("{rot13: {}}", "unknown field"),
        (
            "{identity: }",
            "does not contain any of the expected providers",
        ),
        (
            "{identity: {}, aescbc: {keys: [{name: k, secret: KEY}]}}",
            "more than one provider",
        ),
        ("{aesgcm: {}}", "at least one keys is required"),
        (
            "{aesgcm: {keys: [{secret: KEY}]}}",
            "name is a mandatory field",
        ),
        (
            "{aesgcm: {keys: [{name: k}]}}",
            "secret is a mandatory field",
        ),
        (
            "{aesgcm: {keys: [{name: k, secret: '!KEY'}]}}",
            "must be base64 encoded",
        ),
        (
            "{aesgcm: {keys: [{name: k, secret: AAAA}]}}",
            "got 3, expected one of [16 24 32]",
        ),
        (
            "{kms: {name: k, endpoint: 'unix:///x'}}",
            "KMSv1 is not supported",
        ),
        (&kms("").replace("v2", "v3"), "only v1 and v2 are supported"),
        (&kms("").replace("unix", "tcp"), "only unix is supported"),
        (&kms("").replace("///", "//"), "is not unix:///PATH"),
        (
            &kms("").replace("name: k", "name: 'a:b'"),
            "must not contain ':'",
        ),
        (&kms(", timeout: 0s"), "timeout should be a positive value"),
        (&kms(", cachesize: 5"), "cachesize is not supported in v2"),
        (&format!("{0}, {0}", kms("")), "names must be unique"),
    ] {
        assert_rejected(
            &format!("- {{resources: [a], providers: [{providers}]}}"),
            want,
        );
    }
}
