//! Compilation of the CEL rules of a schema (`x-kubernetes-validations`).

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use api::minor::Minor;
use api::structural::{FieldPath, Rule, Schema};
use expression::{CompileError, Environment, Mode, Program, Type};

use super::field_path;

/// The rules of a whole schema. Those of a subschema are compiled when it first has a value.
pub(in crate::kinds) struct Rules {
    pub(super) root: Arc<Schema>,
    /// By the address of their subschema, which `root` keeps alive.
    compiled: HashMap<usize, OnceLock<Option<Compiled>>>,
}

/// The rules of one subschema, in their order.
pub(in crate::kinds) struct Compiled {
    pub(in crate::kinds) rules: Vec<CompiledRule>,
    /// How many values of the subschema fit into a request.
    pub(in crate::kinds) max_cardinality: u64,
}

pub(in crate::kinds) struct CompiledRule {
    pub(in crate::kinds) program: Result<Program, String>,
    pub(in crate::kinds) message: Option<Result<Program, String>>,
    pub(in crate::kinds) uses_old_self: bool,
    pub(super) field_path: Option<FieldPath>,
}

impl Rules {
    pub(in crate::kinds) fn new(root: Arc<Schema>) -> Self {
        let (mut compiled, mut todo) = (HashMap::new(), vec![&root]);
        while let Some(schema) = todo.pop() {
            if !schema.rules.is_empty() {
                compiled.insert(address(schema), OnceLock::new());
            }
            let properties = schema.properties.iter().map(|property| &property.1);
            let below = properties
                .chain(&schema.items)
                .chain(schema.additional.schema());
            todo.extend(below.filter(|below| below.has_rules));
        }
        Self { root, compiled }
    }

    /// Whether a subschema is that of a resource, whose `kind`, `apiVersion` and name rules can read.
    pub(in crate::kinds) fn is_resource(&self, schema: &Schema) -> bool {
        schema.embedded || std::ptr::eq(schema, &*self.root)
    }

    /// The rules of a subschema that has some; none if its values have no type in CEL.
    pub(super) fn of(&self, schema: &Schema) -> Option<&Compiled> {
        let stored = || {
            compile(schema, self.is_resource(schema), Minor::NEWEST, |_| {
                Mode::Stored
            })
        };
        self.compiled
            .get(&address(schema))?
            .get_or_init(stored)
            .as_ref()
    }
}

/// The identity of a subschema while it is alive.
pub(in crate::kinds) fn address(schema: &Schema) -> usize {
    std::ptr::from_ref(schema).addr()
}

/// Compiles the rules of one subschema, each expression in the mode that `mode_of` gives its text.
/// None if its values have no type in CEL.
pub(in crate::kinds) fn compile(
    schema: &Schema,
    is_resource: bool,
    minor: Minor,
    mode_of: impl Fn(&str) -> Mode,
) -> Option<Compiled> {
    let environment = Environment::for_rules(Mode::Stored, schema, is_resource, minor)?;
    let rule = |rule: &Rule| {
        let compile = |text: &str| {
            let environment = environment.clone().in_mode(mode_of(text));
            match rule.optional_old_self {
                true => environment.with_optional_old_self().compile(text),
                false => environment.compile(text),
            }
        };
        let program = condition(compile(&rule.rule));
        let has_message = program.is_ok() && !rule.message_expression.is_empty();
        let path = field_path::resolve(schema, &rule.field_path);
        CompiledRule {
            uses_old_self: program
                .as_ref()
                .is_ok_and(|program| program.uses("oldSelf")),
            message: has_message.then(|| message(compile(&rule.message_expression))),
            field_path: path.filter(|_| !rule.field_path.is_empty()),
            program,
        }
    };
    Some(Compiled {
        rules: schema.rules.iter().map(rule).collect(),
        max_cardinality: environment.max_cardinality(),
    })
}

fn condition(compiled: Result<Program, CompileError>) -> Result<Program, String> {
    match compiled {
        Ok(program) if *program.output() == Type::Bool => Ok(program),
        Ok(_) => Err("cel expression must evaluate to a bool".to_string()),
        Err(error) => Err(error.to_string()),
    }
}

fn message(compiled: Result<Program, CompileError>) -> Result<Program, String> {
    let detail = match compiled {
        Ok(program) if *program.output() == Type::String => return Ok(program),
        Ok(_) => "must evaluate to a string".to_string(),
        Err(CompileError::Issues(text)) => format!("compilation failed: {text}"),
        Err(CompileError::Instantiation(text)) => format!("instantiation failed: {text}"),
    };
    Err(format!("messageExpression {detail}"))
}
