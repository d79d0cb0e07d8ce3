//! The validation of values, and fixtures for the tests of providers.

use super::*;

pub(crate) fn call() -> Call {
    Call {
        cluster: "prod".into(),
        epoch: 7,
        deadline: Instant::now() + Duration::from_secs(300),
    }
}

pub(crate) fn new_machine(name: &str) -> NewMachine {
    NewMachine {
        name: name.into(),
        zone: "z1".into(),
        labels: [("disk".into(), "ssd".into())].into(),
        taints: vec!["example.com/gpu=a_1:NoSchedule".into()],
        join: Join {
            url: "https://[fd00::1]:6443".into(),
            token: "abcdef.0123456789abcdef".into(),
            pin: "sha256:00".into(),
        },
        ..NewMachine::default()
    }
}

#[test]
fn values_that_a_program_could_misread_are_rejected() {
    new_machine("a").validate().unwrap();
    for value in [
        "--all", "a b", "a;b", "$(a)", "a,b=c", "a\n", "@file", "file://a", "../a",
    ] {
        let (mut typed, mut labelled) = (new_machine("a"), new_machine("a"));
        typed.machine_type = value.into();
        labelled.labels.insert("key".into(), value.into());
        assert!(
            typed.validate().is_err() && labelled.validate().is_err(),
            "{value}"
        );
    }
    assert!(!format!("{:?}", new_machine("a")).contains("0123456789abcdef"));
}
