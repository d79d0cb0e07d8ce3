//! The bindings of evaluations, and the state that they share.

use crate::cost::OBJECT_BUDGET;
use crate::error::{Error, Result};
use crate::escape::unescape;
use crate::evaluate;
use crate::library::{AccessCheck, Decisions, Opaque, Stage};
use crate::meter::Meter;
use crate::value::Value;
use crate::variables::Variables;

/// The values of variables. Use one scope for all expressions about one object: it keeps the
/// indexes of large lists and maps, and bounds the work of all its evaluations together.
#[derive(Default)]
pub struct Scope<'a> {
    bindings: Vec<(&'static str, Value<'a>)>,
    decisions: Option<&'a Decisions>,
    variables: Option<&'a Variables>,
    /// The results of the variables that have been used, by position.
    results: Vec<Option<Result<Value<'a>>>>,
    /// The memory that computing `results` took.
    retained: usize,
    /// The cost of the variables that the current evaluation was the first to use.
    pub(crate) variable_cost: u64,
    pub(crate) meter: Meter,
}

impl<'a> Scope<'a> {
    /// A scope without bindings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a variable. Using one that is declared and not bound is an error.
    pub fn bind(&mut self, name: &'static str, value: Value<'a>) {
        self.unbind(name);
        self.bindings.push((name, value));
    }

    /// Removes a variable.
    pub fn unbind(&mut self, name: &str) {
        self.bindings.retain(|binding| binding.0 != name);
    }

    /// Sets `variables`. Each is evaluated at its first use and kept until the next call of this.
    pub fn bind_variables(&mut self, variables: &'a Variables) {
        self.bind("variables", Value::Variables);
        self.variables = Some(variables);
        self.results = vec![None; variables.len()];
        self.retained = 0;
    }

    /// Sets `authorizer`, and `authorizer.requestResource` to the resource of `request`.
    pub fn bind_authorizer(&mut self, decisions: &'a Decisions, request: &AccessCheck) {
        self.decisions = Some(decisions);
        let authorizer = Opaque::Check(Stage::Authorizer, Box::default());
        self.bind("authorizer", authorizer.into());
        let resource = Opaque::Check(Stage::Resource, Box::new(request.clone()));
        self.bind("authorizer.requestResource", resource.into());
    }

    pub(crate) fn start(&mut self) {
        self.meter.start(self.retained);
        self.variable_cost = 0;
    }

    pub(crate) fn global(&mut self, name: &str) -> Result<Value<'a>> {
        let result = match self.bindings.iter().find(|binding| binding.0 == name) {
            Some((_, value)) => value.clone().valid(),
            None => Err(Error::Failed(format!("no such attribute(s): {name}"))),
        };
        self.copy(&result)
    }

    /// Copies a kept result; the text of an error may be long.
    pub(crate) fn copy(&mut self, result: &Result<Value<'a>>) -> Result<Value<'a>> {
        if let Err(Error::Failed(text)) = result {
            self.meter.scan(text.len())?;
        }
        result.clone()
    }

    pub(crate) fn decision(&self, check: &AccessCheck) -> Option<Value<'a>> {
        let decision = self.decisions?.get(check)?;
        Some(Opaque::Decision(decision.clone()).into())
    }

    /// The value of one of `variables`.
    pub(crate) fn variable(
        &mut self,
        key: &Value<'a>,
        may_lack: bool,
        depth: usize,
    ) -> Result<Option<Value<'a>>> {
        self.meter.scan(key.byte_len())?;
        let name = unescape(key.text()?);
        let found = self
            .variables
            .zip(name)
            .and_then(|(all, name)| Some((all, all.position(&name)?)));
        match found {
            Some((variables, at)) => self.result(variables, at, depth).map(Some),
            None if may_lack => Ok(None),
            None => Err(Error::Failed(format!("no such key: {key}"))),
        }
    }

    fn result(&mut self, variables: &Variables, at: usize, depth: usize) -> Result<Value<'a>> {
        if let Some(result) = self.results[at].clone() {
            return self.copy(&result);
        }
        let program = variables.program(at)?;
        // Through `dyn`, a variable can refer to itself.
        self.results[at] = Some(Err(Error::new("the variable refers to itself")));
        let (memory, retained) = (self.meter.memory, self.retained);
        // The frames between two programs take the stack of some levels.
        let (result, cost) = evaluate::run(program.planned(), self, depth + 2);
        self.results[at] = None;
        self.retained = retained + (self.meter.memory - memory);
        self.keep(variables.name(at), at, result, cost)
    }

    fn keep(
        &mut self,
        name: &str,
        at: usize,
        result: Result<Value<'a>>,
        cost: u64,
    ) -> Result<Value<'a>> {
        self.variable_cost = self.variable_cost.saturating_add(cost);
        self.meter.spend(0)?;
        let result = match result {
            // No budget is larger, and this bounds the rounds of authorization checks.
            _ if self.variable_cost > OBJECT_BUDGET => return Err(Error::CostLimit),
            Err(pending @ Error::Pending(_)) => return Err(pending),
            Err(error) => {
                let text = format!("composited variable {name:?} fails to evaluate: {error}");
                self.retained += text.len();
                self.meter.allocate(text.len())?;
                Err(Error::Failed(text))
            }
            value => value,
        };
        self.results[at] = Some(result.clone());
        result
    }
}
