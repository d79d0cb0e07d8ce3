//! CEL in the AuthenticationConfiguration and the AuthorizationConfiguration.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::authorization::{Wanted, read_config};

const AUTHENTICATION: &str = r#"
apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
jwt:
- issuer: {url: "https://issuer.example", audiences: [k8s]}
  claimValidationRules:
  - {claim: hd, requiredValue: acme}
  - {expression: "claims.exp - claims.iat <= 60.0 * 60.0", message: too long}
  - {expression: "claims.?email_verified.orValue(true) == true"}
  claimMappings:
    username: {expression: "claims.email.split('@')[0]"}
    groups: {expression: "claims.roles.split(',')"}
    uid: {expression: "claims.acme__dot__io.id"}
    extra:
    - {key: acme.io/team, valueExpression: "claims.?team.orValue('')"}
    - {key: acme.io/domain, valueExpression: "claims.hd"}
  userValidationRules:
  - {expression: "user.groups.all(g, !g.startsWith('system:'))", message: reserved}
  - {expression: "user.extra.acme__dot__io__slash__domain == ['acme']"}
"#;

#[test]
fn expressions_map_and_validate_claims() {
    let seams = Seams::real();
    let (mut configs, _) = read(AUTHENTICATION.as_bytes(), &[]).unwrap();
    let provider = Provider::new(configs.remove(0), client(&seams), &seams);
    let key = SigningKey::from_pem(RSA).unwrap();
    let good = r#"{"aud":"k8s","iat":9999999000,"exp":9999999999,"hd":"acme","email":"ann@acme.io",
        "email_verified":true,"roles":"a,,b","acme.io":{"id":"7"}}"#;
    let judge = |claims: &str| {
        let token = key.sign(&Doc::literal(claims)).unwrap();
        provider.judge(&Token::parse(&token).unwrap())
    };
    let mut want = User::new("ann", &["a", "b"]);
    want.uid = "7".into();
    want.extra
        .insert("acme.io/domain".into(), vec!["acme".into()]);
    assert_eq!(judge(good), Ok(want));
    for (from, to, error) in [
        (
            "9999999000",
            "1",
            "claim validation expression: validation expression 'claims.exp - claims.iat <= 60.0 * 60.0' failed: too long",
        ),
        ("true", "false", "== true' failed"),
        (
            "a,,b",
            "system:masters",
            "user info validation rule: validation expression",
        ),
        (
            "ann@",
            "@",
            "empty username via CEL expression is not allowed",
        ),
        ("\"7\"", "7", "uid claim expression must return a string"),
        ("roles", "other", "resulted in error: no such key: roles"),
        (
            "\"hd\"",
            "\"team\":[1],\"hd\"",
            "must return a string or a list of strings",
        ),
        (
            "\"acme\"",
            "\"evil\"",
            "required claim hd value does not match",
        ),
    ] {
        let found = judge(&good.replace(from, to)).unwrap_err();
        assert!(found.contains(error), "{found}");
    }
}

#[test]
fn invalid_authentication_expressions_are_rejected() {
    for (from, to, error) in [
        (
            "?email_verified",
            "?other",
            "claims.email_verified must be used in",
        ),
        (
            " == true",
            "",
            "claimValidationRules[2].expression: Invalid value: \"claims.?email_verified.orValue(true)\": must evaluate to bool",
        ),
        (
            "user.groups",
            "claims.groups",
            "userValidationRules[0].expression: Invalid value",
        ),
        (
            "groups: {",
            "groups: {prefix: p, ",
            "groups.prefix: Invalid value: \"p\": may not be specified",
        ),
        ("acme.io/team", "team", "must be a domain-prefixed path"),
        (
            "acme.io/team",
            "authentication.kubernetes.io/credential-id",
            "reserved for Kubernetes use",
        ),
        (
            "acme.io/team",
            "acme.io/domain",
            "extra[1].key: Duplicate value",
        ),
        (
            "\"claims.hd\"",
            "\"\"",
            "extra[1].valueExpression: Required value",
        ),
    ] {
        let found = read(AUTHENTICATION.replace(from, to).as_bytes(), &[]).unwrap_err();
        assert!(found.contains(error), "{found}");
    }
}

const AUTHORIZATION: &str = r#"
apiVersion: apiserver.config.k8s.io/v1
kind: AuthorizationConfiguration
authorizers:
- type: Webhook
  name: guard
  webhook:
    timeout: 3s
    cacheUnauthorizedRequests: false
    subjectAccessReviewVersion: v1
    matchConditionSubjectAccessReviewVersion: v1
    failurePolicy: Deny
    connectionInfo: {type: KubeConfigFile, kubeConfigFile: "KUBECONFIG"}
    matchConditions:
    - expression: "request.resourceAttributes.namespace == 'guarded' && request.resourceAttributes.name == ''"
    - expression: "!('trusted' in request.groups)"
- {type: AlwaysAllow, name: alwaysallow}
"#;

#[tokio::test]
async fn match_conditions_and_failure_policies_decide_who_is_asked() {
    let seams = Seams::real();
    let tasks = seams.tasks();
    let asked = Arc::new(AtomicUsize::new(0));
    let count = asked.clone();
    let url = serve(&seams, &tasks, move |_, _| {
        count.fetch_add(1, Ordering::SeqCst);
        r#"{"status":{"denied":true,"reason":"guarded"}}"#.to_string()
    });
    let kubeconfig = format!(
        "{{current-context: c, contexts: [{{name: c, context: {{cluster: c}}}}], clusters: [{{name: c, cluster: {{server: '{}'}}}}]}}",
        url.await
    );
    let mut file = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut file, format!("---\n{kubeconfig}").as_bytes()).unwrap();
    let text = AUTHORIZATION.replace("KUBECONFIG", file.path().to_str().unwrap());
    let chain = |from: &str, to: &str| {
        let wanted = read_config(text.replace(from, to).as_bytes(), &seams)?;
        let [Wanted::Webhook(guard), Wanted::AlwaysAllow] = &wanted[..] else {
            panic!("another chain");
        };
        Ok::<_, String>(Authorizer::new(vec![
            Mode::Webhook(guard.clone()),
            Mode::AlwaysAllow,
        ]))
    };
    let (closed, open) = (
        chain("Deny", "Deny").unwrap(),
        chain("Deny", "NoOpinion").unwrap(),
    );
    let (user, trusted) = (User::new("u", &[]), User::new("t", &["trusted"]));
    let pods = |user, namespace| Attributes {
        namespace,
        ..Attributes::resource(user, "list", "", "pods")
    };
    assert!(closed.authorize(&pods(&user, "other")).await.is_allowed());
    assert!(
        closed
            .authorize(&pods(&trusted, "guarded"))
            .await
            .is_allowed()
    );
    for count in 1..=2 {
        assert_eq!(
            closed.authorize(&pods(&user, "guarded")).await,
            Decision::Deny("guarded".into())
        );
        assert_eq!(asked.load(Ordering::SeqCst), count);
    }
    // The first condition fails for paths, which matters unless the second is false.
    let path = |user| Attributes::path(user, "get", "/version");
    let failed = closed.authorize(&path(&user)).await;
    assert!(
        !failed.is_allowed() && failed.reason().ends_with("no such key: resourceAttributes"),
        "{failed:?}"
    );
    assert!(closed.authorize(&path(&trusted)).await.is_allowed());
    assert!(open.authorize(&path(&user)).await.is_allowed());
    tasks.shutdown().await;
    assert!(!closed.authorize(&pods(&user, "guarded")).await.is_allowed());

    for (from, to, error) in [
        (
            "3s",
            "31s",
            "authorizers[0].timeout: Invalid value: \"31s\": must be > 0s and <= 30s",
        ),
        ("Deny", "Ignore", "failurePolicy: Unsupported value"),
        ("request.groups", "request.roles", "undefined field 'roles'"),
        (
            "!('trusted' in request.groups)",
            "request.user",
            "must evaluate to bool but got string",
        ),
        (
            "name: alwaysallow",
            "name: all",
            "expected name alwaysallow",
        ),
        (
            "AlwaysAllow",
            "ABAC",
            "authorizers[1].type: Unsupported value",
        ),
        ("File: \"/", "File: \"", "must be an absolute path"),
        ("File: \"/", "File: \"/absent/", "error loading file"),
        ("matchConditions:", "conditions:", "unknown field"),
    ] {
        let found = chain(from, to).err().unwrap();
        assert!(found.contains(error), "{found}");
    }
}
