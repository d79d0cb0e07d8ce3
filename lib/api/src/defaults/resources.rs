//! The classes of resources that the defaults of a pod as a whole distinguish.

pub(super) fn is_huge_page(name: &str) -> bool {
    name.starts_with("hugepages-")
}

pub(super) fn is_overcommitted(name: &str) -> bool {
    let is_native = !name.contains('/') || name.contains("kubernetes.io/");
    is_native && !is_huge_page(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::at::At;
    use crate::doc::Doc;
    use crate::quota::amounts::{is_of_pods, of_containers};

    #[test]
    fn restartable_init_containers_run_along() {
        let spec = |cpus: &[(&str, &str)]| {
            let init: Vec<String> = cpus
                .iter()
                .map(|(cpu, policy)| {
                    format!(r#"{{"restartPolicy":"{policy}","resources":{{"requests":{{"cpu":"{cpu}"}}}}}}"#)
                })
                .collect();
            Doc::literal(&format!(
                r#"{{"containers":[{{"resources":{{"requests":{{"cpu":"1"}}}}}},{{"resources":{{"requests":{{"cpu":"500m"}}}}}}],
                    "initContainers":[{}]}}"#,
                init.join(",")
            ))
        };
        for (init, want) in [
            (&[][..], "1500m"),
            (&[("1", "")], "1500m"),
            (&[("4", "")], "4"),
            (&[("200m", "Always")], "1700m"),
            (&[("2", "Always"), ("3", "")], "5"),
            (&[("3", ""), ("2", "Always")], "3500m"),
        ] {
            let total = of_containers(At::root(&spec(init)), "requests").0;
            assert_eq!(total["cpu"].to_string(), want, "{init:?}");
        }
    }

    #[test]
    fn names_of_resources_say_what_they_are() {
        for (name, pod_level, overcommitted) in [
            ("cpu", true, true),
            ("memory", true, true),
            ("hugepages-2Mi", true, false),
            ("ephemeral-storage", false, true),
            ("example.com/gpu", false, false),
            ("requests.kubernetes.io/x", false, true),
        ] {
            assert_eq!(is_of_pods(name), pod_level, "{name}");
            assert_eq!(is_overcommitted(name), overcommitted, "{name}");
        }
    }
}
