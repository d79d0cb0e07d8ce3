//! The expected values are those of kubectl.

use super::*;

const CONTEXT: &str =
    "current-context: c\ncontexts: [{name: c, context: {cluster: a, user: u, namespace: ns}}]\n";

fn connection(cluster: &str, user: &str) -> Result<Connection, String> {
    let text = format!(
        "{CONTEXT}clusters: [{{name: a, cluster: {{server: 'a:1', {cluster}}}}}]\nusers: [{{name: u, user: {{{user}}}}}]"
    );
    let config = Kubeconfig::parse(text.as_bytes(), Path::new("/dir"));
    config
        .and_then(|config| config.connection(None))
        .map_err(|error| error.to_string())
}

#[test]
fn every_field_reaches_the_connection() {
    let cluster =
        "certificate-authority: ca, tls-server-name: name, proxy-url: 'http://p', unknown: 1";
    let user = "client-certificate-data: YQ==, client-key: /key, token: t, tokenFile: token, \
        as: jane, as-uid: '1', as-groups: [g, h], as-user-extra: {a/b: [v]}";
    let headers = [
        ("User", "jane"),
        ("Uid", "1"),
        ("Group", "g"),
        ("Group", "h"),
        ("Extra-a%2Fb", "v"),
    ];
    let want = Connection {
        server: "https://a:1".into(),
        namespace: Some("ns".into()),
        ca: Some(Source::File("/dir/ca".into())),
        is_insecure: false,
        server_name: Some("name".into()),
        proxy_url: Some("http://p".into()),
        certificate: Some((Source::Bytes(b"a".into()), Source::File("/key".into()))),
        token: Some(Source::File("/dir/token".into())),
        headers: headers
            .map(|(name, value)| (format!("Impersonate-{name}"), value.into()))
            .into(),
        exec: None,
    };
    assert_eq!(connection(cluster, user), Ok(want));
    let basic = connection("insecure-skip-tls-verify: yes", "username: a, password: b").unwrap();
    assert!(basic.is_insecure);
    assert_eq!(
        basic.headers,
        [("Authorization".into(), "Basic YTpi".into())]
    );
}

#[test]
fn a_password_is_dropped_from_the_server() {
    let text = "current-context: a\ncontexts: [{name: a, context: {cluster: a}}]\n\
                clusters: [{name: a, cluster: {server: 'https://u:p@ss@h:1'}}]";
    let file = Kubeconfig::parse(text.as_bytes(), Path::new("")).unwrap();
    assert_eq!(file.connection(None).unwrap().server, "https://h:1");
}

#[test]
fn a_plugin_runs_only_without_other_credentials() {
    let exec = "exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: bin/login}";
    let plugin = connection("", exec).unwrap().exec.unwrap();
    assert_eq!(
        (&*plugin.command, &*plugin.interactive_mode),
        ("/dir/bin/login", "IfAvailable")
    );
    assert_eq!(
        connection("", &format!("{exec}, token: t")).unwrap().exec,
        None
    );
}

#[test]
fn contradictions_and_unsupported_fields_are_named() {
    for (cluster, user, field) in [
        (
            "certificate-authority: a, certificate-authority-data: YQ==",
            "",
            "certificate-authority-data",
        ),
        (
            "certificate-authority: a, insecure-skip-tls-verify: true",
            "",
            "insecure-skip-tls-verify",
        ),
        (
            "insecure-skip-tls-verify: 'true'",
            "",
            "clusters[0].cluster.insecure-skip-tls-verify",
        ),
        ("", "client-certificate: a", "client-key"),
        ("", "client-key-data: '*'", "users[0].user.client-key-data"),
        ("", "as-groups: [a]", "as-groups"),
        ("", "as-groups: a", "users[0].user.as-groups"),
        ("", "auth-provider: {name: oidc}", "auth-provider"),
        ("", "token: a, username: b", "username"),
        ("", "exec: {command: a}", "exec.apiVersion"),
        (
            "",
            "exec: {command: a, apiVersion: client.authentication.k8s.io/v1}",
            "exec.interactiveMode",
        ),
    ] {
        let error = connection(cluster, user).unwrap_err();
        assert!(error.contains(field), "{error}");
    }
    assert!(Kubeconfig::parse(b"users: [{name: a}, {name: a}]", Path::new("")).is_err());
}

#[test]
fn the_first_file_to_define_a_name_wins() {
    let load = |paths: &[&str]| {
        let paths = Vec::from_iter(paths.iter().map(PathBuf::from));
        Kubeconfig::load(&paths, |path| match path.to_str().unwrap() {
            "one/config" => {
                Ok(format!("{CONTEXT}users: [{{name: u, user: {{tokenFile: t}}}}]").into())
            }
            "two/config" => Ok("current-context: d\nusers: [{name: u, user: {as: x}}]\n\
                clusters: [{name: a, cluster: {server: 'https://a', certificate-authority: ca}}]"
                .into()),
            "locked" => Err(io::ErrorKind::PermissionDenied.into()),
            _ => Err(io::ErrorKind::NotFound.into()),
        })
    };
    let merged = load(&["missing", "one/config", "two/config"]).unwrap();
    let found = merged.connection(None).unwrap();
    assert_eq!(found.token, Some(Source::File("one/t".into())));
    assert_eq!(found.ca, Some(Source::File("two/ca".into())));
    assert!(found.headers.is_empty());
    assert!(merged.connection(Some("d")).is_err());
    assert!(
        load(&["missing"])
            .unwrap_err()
            .to_string()
            .starts_with("missing: ")
    );
    assert!(load(&["one/config", "locked"]).is_err());
}

#[test]
fn only_entries_that_trireme_wrote_are_masters_of_one_cluster() {
    // The first name is the context's; entry N has the server `https://N`.
    let count = |names: &[&str]| {
        let mut text = format!(
            "current-context: c\ncontexts: [{{name: c, context: {{cluster: {}}}}}]\nclusters:\n",
            names[0]
        );
        for (at, name) in names.iter().enumerate() {
            text += &format!(
                "- {{name: '{name}', cluster: {{server: 'https://{at}', certificate-authority: ca}}}}\n"
            );
        }
        let config = Kubeconfig::parse(text.as_bytes(), Path::new("")).unwrap();
        config.servers(None).unwrap().len()
    };
    assert_eq!(count(&["test", "prod"]), 1);
    assert_eq!(count(&["test", "prod", "https://2", "prod@https://3"]), 1);
    assert_eq!(count(&["master-1", "master-2"]), 1);
    assert_eq!(count(&["test", "trireme", "master-1"]), 1);
    assert_eq!(count(&["test", "prod", "test@https://2"]), 2);
    assert_eq!(count(&["trireme", "https://1", "https://2"]), 3);
    assert_eq!(count(&["trireme", "master-1", "master-2", "prod"]), 3);
    assert_eq!(
        count(&[
            "trireme-dev-master-2",
            "trireme-dev",
            "trireme-dev-master-1"
        ]),
        3
    );
}
