//! Compiled expressions.

use std::fmt;
use std::sync::Arc;

use crate::cost::CALL_LIMIT;
use crate::error::Error;
use crate::evaluate;
use crate::plan::Planned;
use crate::scope::Scope;
use crate::types::Type;
use crate::value::Value;

/// A checked expression, ready to be evaluated any number of times.
#[derive(Clone)]
pub struct Program {
    planned: Arc<Planned>,
    output: Type,
    max_cost: u64,
}

/// The outcome of an evaluation.
#[derive(Debug)]
pub struct Evaluation<'a> {
    /// The value or the error.
    pub result: Result<Value<'a>, Error>,
    /// The cost, with that of the `variables` that it was the first to use.
    pub cost: u64,
}

impl Program {
    pub(crate) fn new(planned: Planned, output: Type, max_cost: u64) -> Self {
        let planned = Arc::new(planned);
        Self {
            planned,
            output,
            max_cost,
        }
    }

    pub(crate) fn planned(&self) -> &Planned {
        &self.planned
    }

    pub(crate) fn map_output(mut self, change: fn(&Type) -> Type) -> Self {
        self.output = change(&self.output);
        self
    }

    /// The type of the result.
    pub fn output(&self) -> &Type {
        &self.output
    }

    /// Checks that the result has exactly one of some types.
    ///
    /// # Errors
    ///
    /// In the words of admission.
    pub fn expect(&self, types: &[Type]) -> Result<(), String> {
        let found = &self.output;
        match types {
            _ if types.contains(found) => Ok(()),
            [only] => Err(format!("must evaluate to {only} but got {found}")),
            _ => {
                let names: Vec<String> = types.iter().map(Type::to_string).collect();
                Err(format!(
                    "must evaluate to one of [{}] but got {found}",
                    names.join(" ")
                ))
            }
        }
    }

    /// Whether it may read a variable or a qualified name below it, directly or through `variables`.
    pub fn uses(&self, variable: &str) -> bool {
        let mut rests = self
            .planned
            .globals
            .iter()
            .filter_map(|name| name.strip_prefix(variable));
        rests.any(|rest| rest.is_empty() || rest.starts_with('.'))
    }

    /// Whether its text has `variable.field` or `variable.?field`.
    pub fn selects(&self, variable: &str, field: &str) -> bool {
        (self.planned.fields).contains(&(variable.into(), field.into()))
    }

    /// The estimated worst-case cost; `u64::MAX` if the environment declares no sizes.
    pub fn max_cost(&self) -> u64 {
        self.max_cost
    }

    /// Evaluates within [`CALL_LIMIT`] and the bounds on time and memory.
    pub fn evaluate<'a>(&self, scope: &mut Scope<'a>) -> Evaluation<'a> {
        scope.start();
        let (result, own_cost) = evaluate::run(&self.planned, scope, 0);
        let mut cost = own_cost.saturating_add(scope.variable_cost);
        if let Err(Error::CostLimit) = result {
            // Budgets must also run out when it is time or memory that ends evaluations.
            cost = cost.max(CALL_LIMIT + 1);
        }
        Evaluation { result, cost }
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Program({})", self.output)
    }
}
