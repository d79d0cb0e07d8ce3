//! The `variables` of a policy: named expressions that are evaluated at their first use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::declared::Declared;
use crate::environment::Environment;
use crate::error::{CompileError, Error, Result};
use crate::program::Program;
use crate::syntax::Name;
use crate::types::{Constructor, ObjectType, Type, TypeName};

/// Compiled variables, in order.
#[derive(Debug, Clone)]
pub struct Variables {
    programs: Vec<(Name, Result<Program, CompileError>)>,
    positions: BTreeMap<Name, usize>,
    pub(crate) object: Arc<ObjectType>,
    /// The names that any of them uses.
    pub(crate) globals: BTreeSet<Name>,
}

impl Default for Variables {
    fn default() -> Self {
        Self {
            programs: Vec::new(),
            positions: BTreeMap::new(),
            object: Arc::new(ObjectType {
                name: TypeName::new(None, "kubernetes.variables"),
                fields: Some(BTreeMap::new()),
            }),
            globals: BTreeSet::new(),
        }
    }
}

/// A variable keeps the types of scalars, lists and maps; everything else is `dyn`.
fn published(of: &Type) -> Type {
    match of {
        Type::Generic(Constructor::List | Constructor::Map, _) => of.map_parameters(published),
        Type::Generic(..) | Type::Object(_) | Type::Opaque(_) => Type::Dyn,
        scalar => scalar.clone(),
    }
}

impl Variables {
    /// Adds a variable that sees `environment` and the variables before it.
    ///
    /// # Errors
    ///
    /// If it does not compile. It is added all the same, as `dyn`, and its use is an error.
    pub fn define(
        &mut self,
        environment: &Environment,
        name: &str,
        text: &str,
    ) -> Result<(), CompileError> {
        let compiled = environment.clone().with_variables(self).compile(text);
        // No program keeps the type of `variables`, so the type grows in place.
        let compiled = compiled.map(|program| program.map_output(published));
        let of = compiled
            .as_ref()
            .map_or(Type::Dyn, |program| program.output().clone());
        let fields = Arc::make_mut(&mut self.object)
            .fields
            .get_or_insert_default();
        fields.insert(name.into(), Declared::new(of, 0));
        let used = compiled
            .iter()
            .flat_map(|program| &program.planned().globals);
        self.globals.extend(used.cloned());
        self.positions.insert(name.into(), self.programs.len());
        self.programs.push((name.into(), compiled.clone()));
        compiled.map(drop)
    }

    pub(crate) fn len(&self) -> usize {
        self.programs.len()
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.positions.get(name).copied()
    }

    pub(crate) fn name(&self, at: usize) -> &str {
        &self.programs[at].0
    }

    pub(crate) fn program(&self, at: usize) -> Result<&Program> {
        let (name, compiled) = &self.programs[at];
        let failed = |error| {
            Error::Failed(format!(
                "composited variable {name:?} fails to compile: {error}"
            ))
        };
        compiled.as_ref().map_err(failed)
    }
}
