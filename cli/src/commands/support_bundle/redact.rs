//! Keeps secrets out of a support bundle, in two steps.
//!
//! 1. Structured data passes an allowlist: a string in a field that is not known to be harmless is removed.
//! 2. Free text, such as logs and messages, is searched for the secrets that the first step and the key files
//!    revealed, for the usual forms of credentials, and for quoted commands.

use std::collections::BTreeSet;

use deploy::config::{self, NodeConfig, ServerConfig, StandaloneStoreConfig};
use regex::{Regex, RegexBuilder};
use serde_json::Value;

const REDACTED: &str = "[redacted]";

/// The fields of built-in objects whose strings are kept.
const KEPT_FIELDS: &str = "accessModes action address apiGroups apiVersion apiVersions attacher cidr claimName clusterIP \
    clusterIPs component containerID creationTimestamp currentRevision deletionTimestamp dnsPolicy driver effect \
    eventTime except externalTrafficPolicy failurePolicy fieldPath finalizers finishedAt firstTimestamp generateName group \
    holderIdentity hostIP image imageID imagePullPolicy ip key kind lastHeartbeatTime lastTimestamp \
    lastTransitionTime lastUpdateTime maxSurge maxUnavailable message minAvailable mountPath name namespace nodeName \
    nominatedNodeName operations operator persistentVolumeName persistentVolumeReclaimPolicy phase podCIDR podCIDRs \
    podIP podManagementPolicy policyTypes port priorityClassName protocol qosClass reason renewTime reportingComponent \
    reportingInstance resourceVersion resources restartPolicy runtimeClassName schedulerName scope secretName \
    serviceAccountName sideEffects startTime startedAt status storageClassName targetPort topologyKey type uid \
    updateRevision version volumeMode volumeName whenUnsatisfiable";
/// Fields that are kept with all that they contain: labels, selectors and quantities.
const KEPT_TREES: &str = "allocatable capacity labels limits matchExpressions matchLabels nodeInfo nodeSelector \
    requests selector taints tolerations";
/// Maps whose keys are chosen by users, and may be equal to a kept field.
const OPAQUE_MAPS: [&str; 4] = [
    "annotations",
    "volumeAttributes",
    "options",
    "attachmentMetadata",
];
/// Events whose message goes on with a command or its output.
const QUOTING_REASONS: [&str; 4] = [
    "Unhealthy",
    "ProbeWarning",
    "FailedPostStartHook",
    "FailedPreStopHook",
];

const SENSITIVE_WORDS: [&str; 6] = ["pass", "secret", "token", "key", "credential", "auth"];
/// Shorter values would match ordinary words in logs.
const SECRET_BYTES_MIN: usize = 8;
/// Longer ones are documents, which are not quoted whole.
const SECRET_BYTES_MAX: usize = 1024;
/// Keeps each expression within the size limit of the `regex` crate.
const LITERALS_PER_EXPRESSION: usize = 200;

/// The first group of each pattern is kept.
const PATTERNS: [&str; 9] = [
    r"()-----BEGIN [A-Z ]*PRIVATE KEY-----(?s:.*?)(?:-----END [A-Z ]*PRIVATE KEY-----|\z)",
    // PEM in base64, as in a kubeconfig.
    r"()LS0tLS1CRUdJTi[A-Za-z0-9+/=]+",
    r"()eyJ[\w-]+\.[\w-]+\.[\w-]*",
    // A bootstrap token's ID is public.
    r"(\b[a-z0-9]{6}\.)[a-z0-9]{16}\b",
    r#"(?i)(\b(?:bearer|authorization: basic) )[^\s"']{8,}"#,
    r#"(://)[^/\s"']*@"#,
    r#"(://[^\s?"']+\?)[^\s"']+"#,
    r#"(?i)((?:password|passwd|secret|token|api[_-]?key|access[_-]?key|certificate-key)=\\?"?)[^\s"\\]+"#,
    r#"(?i)((?:password|passwd|token|api[_-]?key)\\?": ?\\?")[^"\\]+"#,
];

/// The phrases of the agent, the kubelet and runtimes after which a command, a variable or their output follows. These
/// may hold the value of a Secret, which a bundle cannot learn, so all that follows is removed.
const QUOTATION: &str = concat!(
    r#"exec: \\*"|executable file `|finding executable |cannot execute \\*"|with command \[|command timed out: "#,
    r"|lifecycle hook \(|probe (?:failed|warning|errored[a-z ]*): |environment variable[^:]*: |SubPath `",
    r"|subPath for volumeMount [^:]*: ",
);

/// Values that must not appear in free text.
#[derive(Default)]
pub(super) struct Secrets(BTreeSet<String>);

pub(super) struct Redactor {
    secrets: Vec<Regex>,
    patterns: Vec<Regex>,
    quotation: Regex,
}

impl Secrets {
    /// Learns the keys and tokens in a file of credentials.
    pub(super) fn learn_file(&mut self, text: &str) {
        let lines = text.lines().filter(|line| !line.starts_with("-----"));
        for line in lines {
            // The first column of a token file.
            if let Some((token, _)) = line
                .split_once(',')
                .filter(|(token, _)| !token.contains([':', '[']))
            {
                self.insert(token.trim_matches([' ', '"']));
            }
            if let Some((name, value)) = line.split_once('=') {
                self.learn(name, value.trim().trim_matches(['"', '\'']));
            }
            let words = line.split(|c: char| !c.is_ascii_alphanumeric() && !"+/=_-".contains(c));
            words.for_each(|word| self.learn("", word));
        }
    }

    /// Learns a removed value if its name or its form suggests a secret.
    fn learn(&mut self, name: &str, value: &str) {
        let has = |class: fn(&u8) -> bool| value.as_bytes().iter().any(class);
        let looks_random = value.len() >= 12
            && has(u8::is_ascii_digit)
            && has(u8::is_ascii_alphabetic)
            && !value.contains(':');
        let name = name.to_ascii_lowercase();
        if looks_random || SENSITIVE_WORDS.iter().any(|word| name.contains(word)) {
            self.insert(value);
        }
    }

    fn insert(&mut self, value: &str) {
        if (SECRET_BYTES_MIN..=SECRET_BYTES_MAX).contains(&value.len()) {
            self.0.insert(value.to_string());
        }
    }

    /// Replaces every string of a value, and learns it.
    fn remove(&mut self, name: &str, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.remove(name, item)),
            Value::Object(fields) => fields
                .iter_mut()
                .for_each(|(name, field)| self.remove(name, field)),
            Value::String(text) => self.learn(name, &std::mem::replace(text, REDACTED.into())),
            _ => {}
        }
    }
}

impl Redactor {
    pub(super) fn new(secrets: &Secrets) -> Result<Redactor, regex::Error> {
        // Longest first, since one may contain another.
        let mut literals: Vec<String> = secrets
            .0
            .iter()
            .map(|secret| regex::escape(secret))
            .collect();
        literals.sort_by_key(|literal| std::cmp::Reverse(literal.len()));
        let any_of = |literals: &[String]| {
            RegexBuilder::new(&literals.join("|"))
                .size_limit(64 << 20)
                .build()
        };
        Ok(Redactor {
            secrets: literals
                .chunks(LITERALS_PER_EXPRESSION)
                .map(any_of)
                .collect::<Result<_, _>>()?,
            patterns: PATTERNS
                .into_iter()
                .map(Regex::new)
                .collect::<Result<_, _>>()?,
            quotation: Regex::new(QUOTATION)?,
        })
    }

    /// Removes quoted commands up to the end of their line, known secrets, and the usual forms of credentials.
    pub(super) fn text(&self, text: &str) -> String {
        let lines = text.split('\n').map(|line| self.without_quotation(line));
        let text = Vec::from_iter(lines).join("\n");
        let replace =
            |text: String, secret: &Regex| secret.replace_all(&text, REDACTED).into_owned();
        self.patterns(&self.secrets.iter().fold(text, replace))
    }

    fn without_quotation(&self, text: &str) -> String {
        match self.quotation.find(text) {
            Some(phrase) => format!("{}{REDACTED}", &text[..phrase.end()]),
            None => text.to_string(),
        }
    }

    /// The only free text on a metrics page is in the comments that carry reports for `status`.
    pub(super) fn metrics(&self, page: &str) -> String {
        let redact = |line: &str| match line.starts_with("# trireme") {
            true => self.text(line),
            false => line.to_string(),
        };
        self.patterns(&page.split_inclusive('\n').map(redact).collect::<String>())
    }

    /// Removes only the usual forms of credentials.
    fn patterns(&self, text: &str) -> String {
        let replacement = format!("${{1}}{REDACTED}");
        let replace =
            |text: String, pattern: &Regex| pattern.replace_all(&text, &replacement).into_owned();
        self.patterns.iter().fold(text.to_string(), replace)
    }

    /// Applies [`Self::text`] to every string. A quotation lasts to the end of its string.
    pub(super) fn strings(&self, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.strings(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.strings(field)),
            Value::String(text) if text != REDACTED => {
                *text = self.text(&self.without_quotation(text))
            }
            _ => {}
        }
    }
}

/// Applies the allowlist to built-in objects.
pub(super) fn objects(objects: &mut Value, secrets: &mut Secrets) {
    let names = |list: &'static str| list.split_whitespace().collect::<BTreeSet<_>>();
    let mut allowlist = Allowlist {
        fields: names(KEPT_FIELDS),
        trees: names(KEPT_TREES),
        secrets,
    };
    allowlist.apply("", objects);
}

struct Allowlist<'a> {
    fields: BTreeSet<&'static str>,
    trees: BTreeSet<&'static str>,
    secrets: &'a mut Secrets,
}

impl Allowlist<'_> {
    fn apply(&mut self, field: &str, value: &mut Value) {
        match value {
            _ if self.trees.contains(field) => {}
            _ if OPAQUE_MAPS.contains(&field) => self.secrets.remove(field, value),
            Value::Array(items) => items.iter_mut().for_each(|item| self.apply(field, item)),
            Value::Object(fields) => {
                fields.remove("managedFields");
                // An environment variable or an HTTP header.
                let name = fields
                    .get("name")
                    .and_then(Value::as_str)
                    .unwrap_or_default()
                    .to_string();
                if let Some(value) = fields.get_mut("value") {
                    self.secrets.remove(&name, value);
                }
                // A container writes its own termination message.
                let reason = fields
                    .get("reason")
                    .and_then(Value::as_str)
                    .unwrap_or_default();
                if field == "terminated" || QUOTING_REASONS.contains(&reason) {
                    let kept = |message: &str| {
                        message
                            .split_once(" failed:")
                            .map(|(probe, _)| format!("{probe} failed"))
                    };
                    if let Some(Value::String(message)) = fields.get_mut("message") {
                        let kept = kept(message).filter(|probe| {
                            field != "terminated" && probe.ends_with("probe failed")
                        });
                        *message = kept.unwrap_or_else(|| REDACTED.into());
                    }
                }
                fields
                    .iter_mut()
                    .for_each(|(field, value)| self.apply(field, value));
            }
            // Commands and paths are often equal to names, which must stay readable.
            Value::String(text) if !self.fields.contains(field) => *text = REDACTED.into(),
            _ => {}
        }
    }
}

/// Whether the value of a setting may be shown.
fn is_harmless(key: &str, value: &str) -> bool {
    let known = [
        config::keys::<ServerConfig>(),
        config::keys::<StandaloneStoreConfig>(),
        config::keys::<NodeConfig>(),
    ];
    let is_credential = ["-token", "-secret", "-password", "-key"]
        .iter()
        .any(|end| key.ends_with(end));
    known.iter().flatten().any(|known| known == key) && (!is_credential || value.starts_with('/'))
}

/// Removes the credentials of a settings file, and the values of unknown settings.
pub(super) fn settings(settings: &mut Value, secrets: &mut Secrets) {
    let Value::Object(fields) = settings else {
        *settings = REDACTED.into();
        return;
    };
    for (key, value) in fields {
        if !is_harmless(key, value.as_str().unwrap_or_default()) {
            secrets.remove(key, value);
            *value = REDACTED.into();
        }
    }
}

/// The assignments of an environment file; only those of settings keep their value.
pub(super) fn environment(text: &str, secrets: &mut Secrets) -> String {
    let is_name = |name: &str| {
        name.bytes()
            .all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_')
    };
    let assignments = text.lines().filter_map(|line| line.trim().split_once('='));
    let line = |(name, value): (&str, &str)| {
        let value = value.trim_matches(['"', '\'']);
        let key = name
            .strip_prefix(config::PREFIX)
            .unwrap_or_default()
            .to_ascii_lowercase()
            .replace('_', "-");
        if is_harmless(&key, value) {
            return format!("{name}={value}\n");
        }
        secrets.learn(name, value);
        format!("{name}={REDACTED}\n")
    };
    assignments
        .filter(|(name, _)| is_name(name))
        .map(line)
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn credentials_are_found_by_their_form() {
        let redactor = Redactor::new(&Secrets::default()).unwrap();
        for text in [
            "key -----BEGIN EC PRIVATE KEY-----\nhunter2\n-----END EC PRIVATE KEY----- end",
            "client-key-data: LS0tLS1CRUdJTihunter2== end",
            "token eyJhbGc.hunter2.c2ln end",
            "join abcdef.hunter2hunter2hu end",
            "Authorization: Bearer hunter2hunter2 end",
            "dial https://me:hunter2@example.com/x end",
            "get https://example.com/x?sig=hunter2 end",
            "PASSWORD=hunter2 end",
            r#"body {\"token\":\"hunter2\"} end"#,
        ] {
            let redacted = redactor.text(text);
            assert!(
                !redacted.contains("hunter2") && redacted.ends_with(" end"),
                "{redacted}"
            );
        }
        let ordinary =
            "lease=\"kube-scheduler\" secret \"db\" not found at https://10.0.0.1:6443/api";
        assert_eq!(redactor.text(ordinary), ordinary);
    }

    #[test]
    fn quoted_commands_are_removed_from_logs_and_messages() {
        let redactor = Redactor::new(&Secrets::default()).unwrap();
        for text in [
            r#"Error: runc create failed: exec: "login hunter2": executable file not found in $PATH"#,
            r#"WARN error="runc create failed: exec: \"/a hunter2\": stat /a hunter2: no such file""#,
            "executable file `login hunter2` not found in $PATH",
            r#"msg="ExecSync for \"0a\" with command [login hunter2] and timeout 1 (s)""#,
            r#"error="Exec lifecycle hook ([login hunter2]) for Container \"c\" failed, message: \"hunter2\"""#,
            "Liveness probe errored and resulted in unknown state: hunter2",
            r#"command timed out: "login hunter2" timed out after 1s"#,
            r#"environment variable value can't contain null(\x00): "A=hunter2\x00""#,
            "error SubPath `/hunter2` must not be an absolute path",
        ] {
            let log = redactor.text(&format!("{text}\nnext line\n"));
            assert!(
                !log.contains("hunter2") && log.ends_with("]\nnext line\n"),
                "{log}"
            );
            let mut status = json!({"waiting": {"message": format!("{text}\nhunter2")}});
            redactor.strings(&mut status);
            assert!(!status.to_string().contains("hunter2"), "{status}");
        }
    }

    #[test]
    fn a_metrics_page_loses_known_secrets_only_in_its_reports() {
        let redactor = Redactor::new(&Secrets(["requests".to_string()].into())).unwrap();
        assert_eq!(
            redactor.metrics("requests 1\n# trireme_backup_report requests\n"),
            "requests 1\n# trireme_backup_report [redacted]\n"
        );
    }

    #[test]
    fn the_output_of_containers_is_removed() {
        let mut found = json!([
            {"reason": "Unhealthy", "message": "Readiness probe failed: hunter2"},
            {"reason": "FailedPostStartHook", "message": "hook [login hunter2] failed: 1"},
            {"state": {"terminated": {"exitCode": 1, "reason": "Error", "message": "hunter2"}}},
            {"csi": {"volumeAttributes": {"key": "hunter2"}}},
        ]);
        objects(&mut found, &mut Secrets::default());
        assert!(!found.to_string().contains("hunter2"), "{found}");
        assert_eq!(found[0]["message"], "Readiness probe failed");
        assert_eq!(found[2]["state"]["terminated"]["reason"], "Error");
    }
}
