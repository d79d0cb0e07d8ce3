//! Assignability and type variables, by cel-go's rules.
//!
//! A short expression can have an exponentially large type, so types and operations are bounded.

use crate::library::Overload;
use crate::types::{Constructor, Type};

/// The most nodes in the type of an expression.
const MAX_NODES: usize = 128;

/// The most steps, and so levels of recursion, in one operation.
const MAX_STEPS: usize = 640;

#[derive(Default)]
pub(super) struct Unifier {
    bound: Vec<Option<Type>>,
    /// The earlier bindings of the variables that the current operation has changed.
    trail: Vec<(usize, Option<Type>)>,
    steps: usize,
    exhausted: bool,
}

pub(super) fn most_general<'t>(left: &'t Type, right: &'t Type) -> &'t Type {
    if is_as_general(left, right) {
        left
    } else {
        right
    }
}

fn is_as_general(left: &Type, right: &Type) -> bool {
    match (left, right) {
        (Type::Dyn | Type::Any | Type::Variable(_), _) => true,
        (Type::Generic(Constructor::Type, _), Type::Generic(Constructor::Type, _)) => true,
        (Type::Generic(head, left), Type::Generic(other, right)) => {
            head == other && left.iter().zip(&**right).all(|(l, r)| is_as_general(l, r))
        }
        _ => left == right,
    }
}

fn nodes(of: &Type) -> usize {
    1 + of.parameters().iter().map(nodes).sum::<usize>()
}

fn is_nullable(of: &Type) -> bool {
    use Type::{Duration, Generic, Null, Object, Opaque, Timestamp};
    matches!(
        of,
        Null | Object(_) | Opaque(_) | Duration | Timestamp | Generic(Constructor::Optional, _)
    )
}

/// A type of a signature with its variables renumbered from `first`.
fn instantiate(of: &Type, first: usize) -> Type {
    match of {
        Type::Variable(number) => Type::Variable(first + number),
        _ => of.map_parameters(|parameter| instantiate(parameter, first)),
    }
}

impl Unifier {
    /// Whether a bound was exceeded, after which results mean nothing.
    pub(super) fn is_exhausted(&self) -> bool {
        self.exhausted
    }

    pub(super) fn fresh(&mut self) -> Type {
        self.bound.push(None);
        Type::Variable(self.bound.len() - 1)
    }

    pub(super) fn bounded(&mut self, of: Type) -> Type {
        self.exhausted |= nodes(&of) > MAX_NODES;
        if self.exhausted { Type::Error } else { of }
    }

    /// The type with the current bindings in place of variables.
    pub(super) fn resolve(&mut self, of: &Type) -> Type {
        self.steps = 0;
        self.substitute(of, false)
    }

    /// Like [`Self::resolve`], with `dyn` for unbound variables.
    pub(super) fn finish(&mut self, of: &Type) -> Type {
        self.steps = 0;
        self.substitute(of, true)
    }

    /// Whether the types agree. Variables are bound only if they do.
    pub(super) fn assign(&mut self, left: &Type, right: &Type) -> bool {
        self.attempt(|this| this.unify(left, right))
    }

    /// The result type of an overload, if it takes such arguments.
    pub(super) fn apply(&mut self, overload: &Overload, args: &[Type]) -> Option<Type> {
        let first = self.bound.len();
        self.bound.resize(first + overload.variables, None);
        let mut pairs = args.iter().zip(&overload.parameters);
        let fits = args.len() == overload.parameters.len()
            && self.attempt(|this| pairs.all(|(arg, of)| this.unify(arg, &instantiate(of, first))));
        fits.then(|| self.resolve(&instantiate(&overload.result, first)))
    }

    fn attempt(&mut self, operation: impl FnOnce(&mut Self) -> bool) -> bool {
        self.steps = 0;
        self.trail.clear();
        let succeeded = operation(self);
        while !succeeded && let Some((variable, earlier)) = self.trail.pop() {
            self.bound[variable] = earlier;
        }
        succeeded
    }

    fn step(&mut self) -> bool {
        self.steps += 1;
        self.exhausted |= self.steps > MAX_STEPS;
        !self.exhausted
    }

    fn substitute(&mut self, of: &Type, to_dyn: bool) -> Type {
        if !self.step() {
            return Type::Error;
        }
        let Type::Variable(variable) = of else {
            return of.map_parameters(|parameter| self.substitute(parameter, to_dyn));
        };
        match self.bound[*variable].clone() {
            Some(bound) => self.substitute(&bound, to_dyn),
            None if to_dyn => Type::Dyn,
            None => of.clone(),
        }
    }

    fn unify(&mut self, left: &Type, right: &Type) -> bool {
        if !self.step() {
            return false;
        }
        if let Type::Variable(variable) = right {
            let was_bound = self.bound[*variable].is_some();
            let fits = self.unify_variable(*variable, left);
            if fits || was_bound {
                return fits;
            }
        }
        match (left, right) {
            (Type::Variable(variable), _) => self.unify_variable(*variable, right),
            (Type::Dyn | Type::Any | Type::Error, _) | (_, Type::Dyn | Type::Any | Type::Error) => {
                true
            }
            (Type::Null, other) | (other, Type::Null) => is_nullable(other),
            (Type::Generic(Constructor::Type, _), Type::Generic(Constructor::Type, _)) => true,
            (Type::Generic(head, left), Type::Generic(other, right)) => {
                head == other && left.iter().zip(&**right).all(|(l, r)| self.unify(l, r))
            }
            _ => left == right,
        }
    }

    fn unify_variable(&mut self, variable: usize, other: &Type) -> bool {
        if *other == Type::Variable(variable) {
            return true;
        }
        match self.bound[variable].clone() {
            None => self.bind(variable, other),
            Some(bound) if bound == *other => true,
            Some(bound) => {
                let fits = self.unify(other, &bound);
                if fits {
                    self.bind(variable, most_general(other, &bound));
                }
                fits
            }
        }
    }

    /// Binds a variable unless that would make a cycle.
    fn bind(&mut self, variable: usize, to: &Type) -> bool {
        let is_free = !self.occurs(variable, to);
        if is_free {
            let earlier = self.bound[variable].replace(to.clone());
            self.trail.push((variable, earlier));
        }
        is_free
    }

    fn occurs(&mut self, variable: usize, within: &Type) -> bool {
        match within {
            _ if !self.step() => true,
            Type::Variable(other) if *other == variable => true,
            Type::Variable(other) => {
                (self.bound[*other].clone()).is_some_and(|bound| self.occurs(variable, &bound))
            }
            _ => within
                .parameters()
                .iter()
                .any(|of| self.occurs(variable, of)),
        }
    }
}
