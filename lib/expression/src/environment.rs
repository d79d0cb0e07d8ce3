//! The variables, types and functions that an expression sees, and compilation.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use api::minor::Minor;
use api::structural::Schema;

use crate::declared::Declared;
use crate::error::CompileError;
use crate::estimate::{self, Sizes};
use crate::library::{self, Overload, Stage};
use crate::program::Program;
use crate::syntax::{self, Macros, Name};
use crate::types::{Constructor, Type, TypeName};
use crate::variables::Variables;
use crate::{check, known_types, plan};

/// The newest minor of Kubernetes that this release serves. 1.36 added no library, so both served minors
/// accept the same new expressions.
const VERSION: u8 = Minor::V1_37.number();

/// Whether an expression is being written or was accepted earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// It gets the libraries of the previous minor version, so that it survives a rollback.
    New,
    /// It gets all libraries.
    Stored,
}

/// The declarations against which expressions are compiled. Cheap to clone.
#[derive(Clone)]
pub struct Environment {
    mode: Mode,
    variables: Vec<(Name, Type)>,
    /// The names that the definitions of `variables` use.
    indirect: BTreeSet<Name>,
    sizes: Option<Sizes>,
    has_patch_types: bool,
    has_bind: bool,
}

impl Environment {
    /// Kubernetes' libraries, without variables.
    pub fn new(mode: Mode) -> Self {
        Self {
            mode,
            variables: Vec::new(),
            indirect: BTreeSet::new(),
            sizes: None,
            has_patch_types: false,
            has_bind: false,
        }
    }

    /// `self` and `oldSelf` for the rules of a schema; none if it has no CEL type. The minor affects only estimated costs.
    pub fn for_rules(
        mode: Mode,
        schema: &Schema,
        resource_root: bool,
        minor: Minor,
    ) -> Option<Self> {
        let name = TypeName::new(None, "selfType0");
        let root = Declared::of_schema(schema, resource_root || schema.embedded, name, minor)?;
        let mut environment = Self::new(mode)
            .variable("self", root.of.clone())
            .variable("oldSelf", root.of.clone());
        environment.sizes = Some(Sizes {
            variable: None,
            root,
        });
        Some(environment)
    }

    /// `object`, `oldObject`, `request` and `namespaceObject`.
    pub fn for_admission(mode: Mode) -> Self {
        static TYPES: LazyLock<[Type; 2]> =
            LazyLock::new(|| [known_types::request(), known_types::namespace()]);
        Self::new(mode)
            .variable("object", Type::Dyn)
            .variable("oldObject", Type::Dyn)
            .variable("request", TYPES[0].clone())
            .variable("namespaceObject", TYPES[1].clone())
    }

    pub(crate) fn for_device(mode: Mode, root: Declared) -> Self {
        let mut environment = Self::new(mode).variable("device", root.of.clone());
        let variable = Some("device");
        environment.sizes = Some(Sizes { variable, root });
        environment.has_bind = true;
        environment
    }

    /// Declares a variable, or changes its type.
    #[must_use]
    pub fn variable(mut self, name: &str, of: Type) -> Self {
        self.variables.retain(|variable| &*variable.0 != name);
        self.variables.push((name.into(), of));
        self
    }

    /// The same declarations in another mode.
    #[must_use]
    pub fn in_mode(self, mode: Mode) -> Self {
        Self { mode, ..self }
    }

    /// Makes `oldSelf` an optional.
    #[must_use]
    pub fn with_optional_old_self(self) -> Self {
        let of = self.variable_type("self").cloned().unwrap_or(Type::Dyn);
        self.variable("oldSelf", Type::optional(of))
    }

    /// Adds `params`.
    #[must_use]
    pub fn with_params(self) -> Self {
        self.variable("params", Type::Dyn)
    }

    /// Adds `authorizer` and `authorizer.requestResource`.
    #[must_use]
    pub fn with_authorizer(self) -> Self {
        self.variable("authorizer", Type::Opaque(Stage::Authorizer.type_name()))
            .variable(
                "authorizer.requestResource",
                Type::Opaque(Stage::Resource.type_name()),
            )
    }

    /// Adds `Object{}`, `JSONPatch{}` and `jsonpatch.escapeKey`.
    #[must_use]
    pub fn with_patch_types(mut self) -> Self {
        self.has_patch_types = true;
        self
    }

    /// Adds `variables` with those that are defined so far.
    #[must_use]
    pub fn with_variables(mut self, variables: &Variables) -> Self {
        self.indirect.clone_from(&variables.globals);
        self.variable("variables", Type::Object(variables.object.clone()))
    }

    /// The number of values of `self` that fit into a request.
    pub fn max_cardinality(&self) -> u64 {
        self.sizes
            .as_ref()
            .map_or(1, |sizes| sizes.root.max_cardinality())
    }

    /// Parses and checks an expression.
    ///
    /// # Errors
    ///
    /// With cel-go's texts.
    pub fn compile(&self, text: &str) -> Result<Program, CompileError> {
        let macros = Macros {
            version: self.version(),
            bind: self.has_bind,
        };
        let checked = syntax::parse(text, macros).and_then(|tree| check::check(tree, self));
        let checked = checked.and_then(check::check_literals);
        let checked = checked.map_err(|issues| issues.into_error(text))?;
        let planned = plan::plan(&checked, self);
        let mut planned =
            planned.map_err(|error| CompileError::Instantiation(error.to_string()))?;
        if planned.globals.contains("variables") {
            planned.globals.extend(self.indirect.iter().cloned());
        }
        let max_cost = self
            .sizes
            .as_ref()
            .map_or(u64::MAX, |sizes| estimate::max_cost(&checked, sizes));
        Ok(Program::new(
            planned,
            checked.types[checked.tree.root].clone(),
            max_cost,
        ))
    }

    fn version(&self) -> u8 {
        match self.mode {
            Mode::New => VERSION - 1,
            Mode::Stored => VERSION,
        }
    }

    pub(crate) fn variable_type(&self, name: &str) -> Option<&Type> {
        let variable = self.variables.iter().find(|variable| &*variable.0 == name);
        variable.map(|variable| &variable.1)
    }

    /// The type that an identifier denotes.
    pub(crate) fn named_type(&self, name: &str) -> Option<Type> {
        Some(match name {
            "bool" | "bytes" | "double" | "int" | "string" | "uint" => library::parse_type(name),
            "null_type" => Type::Null,
            "google.protobuf.Duration" => Type::Duration,
            "google.protobuf.Timestamp" => Type::Timestamp,
            "net.IP" => Type::Opaque("net.IP"),
            "net.CIDR" => Type::Opaque("net.CIDR"),
            "list" => Type::list(Type::Dyn),
            "map" => Type::map(Type::Dyn, Type::Dyn),
            "optional_type" => Type::optional(Type::Dyn),
            "type" => Type::Generic(Constructor::Type, Arc::new([])),
            _ if !self.has_patch_types => return None,
            "JSONPatch" => Type::patch_operation(),
            _ if name == "Object" || name.starts_with("Object.") => Type::open_object(name),
            _ => return None,
        })
    }

    pub(crate) fn overloads(&self, name: &str) -> impl Iterator<Item = &'static Overload> + use<> {
        let is_declared = self.has_patch_types || !name.starts_with("jsonpatch.");
        let version = self.version();
        let overloads = library::overloads(name).iter();
        overloads.filter(move |overload| is_declared && overload.since <= version)
    }
}
