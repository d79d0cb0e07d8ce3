//! Syntax, errors and precedence of upstream's flags.

use std::fs;
use std::path::Path;

use crate::config::{
    ApiServerConfig, ControllerManagerConfig, ServerConfig, Settings, Sources,
    StandaloneStoreConfig, differing, load,
};

const API: &str = "tls-cert-file=c tls-private-key-file=k";

/// Loads `KEY=VALUE` pairs that are separated by spaces.
fn read<S: Settings>(line: &str) -> Result<S, String> {
    let flags: Vec<_> = line
        .split_whitespace()
        .map(|flag| flag.split_once('=').unwrap())
        .collect();
    load(&Sources::of_flags(&flags)).map_err(|error| error.to_string())
}

fn api(line: &str) -> Result<ApiServerConfig, String> {
    read(&format!("{API} {line}"))
}

#[test]
fn bad_values_get_upstreams_errors() {
    for (line, expected) in [
        (
            "service-node-port-range=9-8",
            "end port cannot be less than start port: 9-8",
        ),
        (
            "service-node-port-range=65000+536",
            "the port range cannot be greater than 65535",
        ),
        (
            "service-node-port-range=1-2+3",
            "unable to parse port range: 1-2+3",
        ),
        ("service-node-port-range=0", "no usable port"),
        (
            "enable-admission-plugins=Foo",
            "enable-admission-plugins plugin \"Foo\" is unknown",
        ),
        (
            "disable-admission-plugins=Foo",
            "disable-admission-plugins plugin \"Foo\" is unknown",
        ),
        (
            "enable-admission-plugins=ImagePolicyWebhook",
            "use a validating admission webhook",
        ),
        (
            "enable-admission-plugins=Priority,LimitRanger disable-admission-plugins=LimitRanger,Priority",
            "[LimitRanger Priority] in enable-admission-plugins and disable-admission-plugins overlapped",
        ),
        ("feature-gates=Foo=true", "unrecognized feature gate: Foo"),
        (
            "feature-gates=ImageVolume",
            "missing bool value for ImageVolume",
        ),
        (
            "feature-gates=ImageVolume=yes",
            "invalid value of ImageVolume=yes, err: strconv.ParseBool",
        ),
        (
            "feature-gates=ImageVolume=false",
            "cannot set feature gate ImageVolume to false, feature is locked to true",
        ),
        (
            "feature-gates=AllAlpha=true",
            "cannot set feature gate AllAlpha to true",
        ),
        (
            "runtime-config=api/all=false",
            "invalid runtime-config with only api/all=false",
        ),
        (
            "runtime-config=batch=false",
            "runtime-config invalid key batch",
        ),
        ("runtime-config=foo/v1=false", "unknown api groups foo/v1"),
        (
            "runtime-config=batch/v9=false",
            "group version batch/v9 that has not been registered",
        ),
        (
            "runtime-config=batch/v1/Jobs=false",
            "resource is always lowercase plural, not \"Jobs\"",
        ),
        (
            "runtime-config=batch/v1/job=false",
            "batch/v1/job is not a resource",
        ),
        (
            "runtime-config=batch/v1=no",
            "invalid value of batch/v1: no",
        ),
        (
            "runtime-config=resource.k8s.io/v1beta1",
            "not served; use resource.k8s.io/v1",
        ),
        ("tls-min-version=1.3", "unknown tls version \"1.3\""),
        (
            "tls-cipher-suites=FOO",
            "Cipher suite FOO not supported or doesn't exist",
        ),
        ("event-ttl=3600", "missing unit in duration"),
        ("event-ttl=-1h", "must not be negative"),
        ("event-ttl=5ms", "use from 1s"),
        ("secure-port=0", "It cannot be turned off with 0"),
        (
            "secure-port=1 listen-api-url=https://[::]:2",
            "secure-port: conflicts with listen-api-url",
        ),
        (
            "bind-address=::1 listen-api-url=https://[::]:2",
            "bind-address: conflicts with listen-api-url",
        ),
        (
            "advertise-address=::1 advertise-api-urls=https://a:1",
            "conflicts with advertise-api-urls",
        ),
        ("v=high", "v (from --v)"),
    ] {
        let error = api(line).expect_err(line);
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn values_without_effect_are_reported() {
    assert_eq!(
        api("feature-gates=ImageVolume=t,AllAlpha=0")
            .unwrap()
            .api
            .options
            .notices(),
        [""; 0]
    );
    for line in [
        "feature-gates=KubeletInUserNamespace=true",
        "enable-admission-plugins=AlwaysAdmit",
        "runtime-config=api/all=true",
        "tls-min-version=VersionTLS10",
        "tls-cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA",
        "profiling=true",
    ] {
        let notices = api(line).unwrap().api.options.notices();
        assert!(
            notices.len() == 1 && line.starts_with(&notices[0][..9]),
            "{line}: {notices:?}"
        );
    }
}

#[test]
fn the_narrowest_switch_of_runtime_config_wins() {
    let disabled = |value: &str| {
        let disabled = api(&format!("runtime-config={value}"))
            .unwrap()
            .api
            .options
            .disabled_resources();
        disabled
            .iter()
            .map(|[_, _, name]| *name)
            .collect::<Vec<_>>()
    };
    assert_eq!(disabled("batch/v1/jobs,batch/v1=false"), ["cronjobs"]);
    assert_eq!(
        disabled("v1/podtemplates=false,api/beta=false,batch/v1beta1=false"),
        ["podtemplates"]
    );
    assert_eq!(disabled("api/ga=true,api/all=false"), [""; 0]);
    let most = disabled("api/v1=true,api/all=false");
    assert!(
        most.contains(&"jobs") && !most.contains(&"pods"),
        "{most:?}"
    );
    let master = read::<ServerConfig>(&format!(
        "{API} insecure=true runtime-config=policy/v1=false"
    ));
    assert!(master.unwrap_err().contains("need poddisruptionbudgets"));
}

#[test]
fn a_runtime_config_of_the_previous_minor_keeps_the_schedulers_inputs() {
    let master = |more: &str| {
        let kept = ["resourceclaims", "resourceslices", "deviceclasses"];
        let kept = kept
            .map(|name| format!("resource.k8s.io/v1/{name}"))
            .join(",");
        read::<ServerConfig>(&format!(
            "{API} insecure=true runtime-config=resource.k8s.io/v1=false,{kept},{more}"
        ))
    };
    master("storagemigration.k8s.io/v1beta1=false").unwrap();
    let error = master("resource.k8s.io/v1/devicetaintrules=false").unwrap_err();
    assert!(error.contains("need devicetaintrules"), "{error}");
}

#[test]
fn emulated_version_has_upstreams_syntax() {
    let newest = |value: &str| {
        let config = api(&format!("emulated-version={value}"));
        config.map(|config| config.api.options.newest_minor().to_string())
    };
    for (value, minor) in [
        ("1.36", "1.36"),
        ("kube=1.36", "1.36"),
        ("1.37", "1.37"),
        ("", "1.37"),
    ] {
        assert_eq!(newest(value).unwrap(), minor);
    }
    for (value, message) in [
        ("1.35", "not 1.35"),
        ("1.36.2", "patch version"),
        ("wardle=1.36", "not registered"),
        ("1.36,1.37", "duplicate"),
    ] {
        assert!(newest(value).unwrap_err().contains(message), "{value}");
    }
}

#[test]
fn settings_survive_being_written_to_a_file() {
    let config = api(
        "advertise-address=fd00::1 secure-port=7443 v=4 event-ttl=1.5h service-node-port-range=80+10 \
         tls-cipher-suites=TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305 tls-min-version=VersionTLS13 client-ca-file=ca \
         feature-gates=MutatingAdmissionPolicy=false runtime-config=batch/v1=false",
    );
    let config = config.unwrap();
    assert_eq!(
        config.api.advertise_api_urls[0].to_string(),
        "https://[fd00::1]:7443"
    );
    assert_eq!(config.api.api_client_ca_file, Some("ca".into()));
    assert_eq!(config.api.options.node_ports(), 80..=90);
    assert_eq!(
        config.api.options.disabled_admission_plugins(),
        ["MutatingAdmissionPolicy"]
    );
    assert!(
        config.log_level.starts_with("debug"),
        "{}",
        config.log_level
    );
    assert_eq!(api("v=9 log-level=warn").unwrap().log_level, "warn");

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("apiserver.yaml");
    let written = differing(&config, &ApiServerConfig::default()).unwrap();
    std::fs::write(&file, crate::yaml::encode(&written).unwrap()).unwrap();
    let sources = Sources {
        file: Some(file),
        ..Sources::default()
    };
    assert_eq!(load::<ApiServerConfig>(&sources).unwrap(), config);
}

#[test]
fn an_existing_cluster_is_joined_and_never_founded() {
    let store = |line: &str| read::<StandaloneStoreConfig>(&format!("name=b insecure=true {line}"));
    let existing = "initial-cluster-state=existing initial-cluster=b=http://127.0.0.1:2380";
    let config = store(&format!("{existing},a=http://127.0.0.1:1")).unwrap();
    assert_eq!(config.store.join, ["http://127.0.0.1:1".parse().unwrap()]);
    assert!(
        store(existing)
            .unwrap_err()
            .contains("needs another member")
    );
    assert!(
        store("client-cert-auth=true")
            .unwrap_err()
            .contains("needs TLS")
    );
}

#[test]
fn empty_signing_files_mean_an_external_authority() {
    let line = "kubeconfig=k cluster-signing-cert-file= cluster-signing-key-file=";
    let config: ControllerManagerConfig = read(line).unwrap();
    assert_eq!(config.controllers.cluster_signing_key_file, None);
    assert_eq!(config.options.address(10257), None);
}

fn loopback_store(dir: &Path, more: &str) -> Result<StandaloneStoreConfig, String> {
    let dir = dir.display();
    read(&format!(
        "data-dir={dir} listen-client-urls=http://127.0.0.1:1 {more}"
    ))
}

#[test]
fn an_existing_store_keeps_tls_and_its_reserve() {
    let dir = tempfile::tempdir().unwrap();
    let store = |founders: &str, more: &str| {
        let identity = format!(
            r#"{{"format":1,"cluster_id":1,"member_id":2,"name":"a","founders":[{founders}]}}"#
        );
        fs::write(dir.path().join("identity.json"), identity).unwrap();
        loopback_store(dir.path(), more).map(|config| config.store.reserve_bytes.0)
    };
    let plain = r#"{"id":2,"name":"a","peer_urls":["http://127.0.0.1:2"]}"#;
    let tls = plain.replace("http", "https");
    for founders in [tls.as_str(), "", "damaged"] {
        assert!(
            store(founders, "").unwrap_err().contains("is plain text"),
            "{founders}"
        );
    }
    assert_eq!(store(&tls, "insecure=true"), Ok(256 << 20));
    assert_eq!(store("", "join=http://127.0.0.1:2"), Ok(0));
    assert_eq!(store(plain, ""), Ok(0));
    fs::write(dir.path().join("reserve"), "0").unwrap();
    assert_eq!(store(plain, ""), Ok(256 << 20));
}

#[test]
fn plain_text_is_implied_only_by_loopback_urls_without_any_tls_setting() {
    let dir = tempfile::tempdir().unwrap();
    let store = |more: &str| loopback_store(dir.path(), more);
    let implied = store("listen-peer-urls=http://localhost:0").unwrap();
    assert!(implied.is_for_tests() && implied.store.insecure);
    assert_eq!(implied.store.reserve_bytes.0, 0);
    assert_eq!(
        store("reserve-bytes=1MiB").unwrap().store.reserve_bytes.0,
        1 << 20
    );
    assert_eq!(
        store("insecure=true").unwrap().store.reserve_bytes.0,
        256 << 20
    );
    for more in [
        "insecure=false",
        "client-cert-auth=true",
        "trusted-ca-file=ca",
        "peer-cert-file=c",
        "listen-peer-urls=https://127.0.0.1:2",
        "listen-peer-urls=http://0.0.0.0:2",
    ] {
        assert!(store(more).unwrap_err().contains("is plain text"), "{more}");
    }
}

#[test]
fn the_flags_of_test_frameworks_become_settings() {
    let config: ApiServerConfig =
        read("cert-dir=/c admission-control=Priority etcd-prefix=/registry").unwrap();
    assert_eq!(
        config.api.tls_private_key_file,
        Some("/c/apiserver.key".into())
    );
    let disabled = config.api.options.disabled_admission_plugins();
    let enabled =
        super::ApiOptions::admission_plugins().filter(|name| !disabled.contains(&name.to_string()));
    assert_eq!(Vec::from_iter(enabled), ["Priority"]);
    assert_eq!(api("cert-dir=/c").unwrap().standalone.cert_dir, None);
    for (line, expected) in [
        (
            "admission-control= disable-admission-plugins=Priority",
            "mutually exclusive",
        ),
        ("admission-control=Foo", "is unknown"),
        ("etcd-prefix=/other", "only /registry"),
        ("endpoint-reconciler-type=x", "use lease"),
    ] {
        assert!(api(line).unwrap_err().contains(expected), "{line}");
    }
}

#[test]
fn access_settings_without_effect_get_a_notice() {
    assert_eq!(api("").unwrap().api.notices(), [""; 0]);
    for (line, expected) in [
        (
            "authorization-mode=RBAC,AlwaysAllow",
            "Resetting AnonymousAuth",
        ),
        ("authorization-mode=RBAC,Node,RBAC", "more than once"),
        ("oidc-groups-claim=g", "without oidc-issuer-url"),
        ("requestheader-uid-headers=U", "lacks X-Remote-Uid"),
    ] {
        let notices = api(line).unwrap().api.notices();
        assert!(
            notices.len() == 1 && notices[0].contains(expected),
            "{line}: {notices:?}"
        );
    }
}
