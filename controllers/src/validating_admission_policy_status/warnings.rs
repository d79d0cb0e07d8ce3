//! The type errors of a policy's validations.

use expression::{CompileError, Environment, Mode, Variables};
use k8s_openapi::api::admissionregistration::v1::{
    ExpressionWarning, ValidatingAdmissionPolicySpec,
};

use super::kinds::Kinds;

/// The size of all warnings together, so that the status can be stored.
const BYTES_MAX: usize = 256 << 10;

pub(super) fn of(spec: &ValidatingAdmissionPolicySpec, kinds: &Kinds) -> Vec<ExpressionWarning> {
    let environments = kinds.objects.iter().map(|(kind, of)| {
        let mut environment = Environment::for_admission(Mode::Stored)
            .with_authorizer()
            .variable("object", of.clone())
            .variable("oldObject", of.clone());
        if let Some(params) = &kinds.params {
            environment = environment.variable("params", params.clone());
        }
        let mut variables = Variables::default();
        for variable in spec.variables.iter().flatten() {
            // As upstream, a variable that does not compile is `dyn` and gets no warning.
            let _ = variables.define(&environment, &variable.name, &variable.expression);
        }
        (kind, environment.with_variables(&variables))
    });
    let environments: Vec<_> = environments.collect();
    let (mut warnings, mut room) = (Vec::new(), BYTES_MAX);
    for (at, validation) in spec.validations.iter().flatten().enumerate() {
        let message = validation.message_expression.as_deref().unwrap_or_default();
        for (field, text) in [
            ("expression", &*validation.expression),
            ("messageExpression", message),
        ] {
            if text.is_empty() || room == 0 {
                continue;
            }
            let issues = environments.iter().filter_map(|(kind, environment)| {
                match environment.compile(text) {
                    Err(CompileError::Issues(issues)) => Some(format!("{kind}: {issues}\n")),
                    _ => None,
                }
            });
            let mut warning = Vec::from_iter(issues).join("\n");
            if !warning.is_empty() {
                warning.truncate(warning.ceil_char_boundary(room));
                room = room.saturating_sub(warning.len());
                let field_ref = format!("spec.validations[{at}].{field}");
                warnings.push(ExpressionWarning { field_ref, warning });
            }
        }
    }
    warnings
}
