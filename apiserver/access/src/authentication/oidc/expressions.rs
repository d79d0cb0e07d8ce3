//! The CEL of a JWT authenticator: mappings from claims to a user, and rules for both.

use api::doc::{Doc, New, Node};
use api::field::FieldError;
use apiserver_protocol::user::User;
use expression::{Environment, Mode, Program, Scope, Type, Value};

use super::file::Authenticator;

const NEEDS_VERIFICATION: &str = "claims.email_verified must be used in claimMappings.username.expression \
    or claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is \
    used in claimMappings.username.expression";

/// The compiled expressions of one authenticator.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Expressions {
    username: Option<Expression>,
    groups: Option<Expression>,
    uid: Option<Expression>,
    /// With their keys.
    extra: Vec<(String, Expression)>,
    /// With their messages.
    claim_rules: Vec<(String, Expression)>,
    user_rules: Vec<(String, Expression)>,
}

#[derive(Debug, Clone)]
struct Expression {
    text: String,
    program: Program,
}

impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Expression {}

struct Compiler<'e> {
    environment: Environment,
    errors: &'e mut Vec<FieldError>,
}

impl Compiler<'_> {
    fn required(&mut self, field: &str, text: &str) -> Option<Expression> {
        let error = match self.environment.compile(text) {
            _ if text.is_empty() => FieldError::required(field, ""),
            Err(error) => FieldError::invalid(field, text, error.to_string()),
            Ok(program) => {
                return Some(Expression {
                    text: text.to_string(),
                    program,
                });
            }
        };
        self.errors.push(error);
        None
    }

    fn optional(&mut self, field: &str, text: &str) -> Option<Expression> {
        if text.is_empty() {
            None
        } else {
            self.required(field, text)
        }
    }

    /// Adds a rule to the earlier ones of its list.
    fn rule(
        &mut self,
        rules: &mut Vec<(String, Expression)>,
        field: &str,
        text: &str,
        message: &str,
    ) {
        if rules.iter().any(|(_, earlier)| earlier.text == text) {
            return self.errors.push(FieldError::duplicate(field, text));
        }
        match self.required(field, text) {
            Some(rule) if *rule.program.output() == Type::Bool => {
                rules.push((message.to_string(), rule))
            }
            Some(_) => self
                .errors
                .push(FieldError::invalid(field, text, "must evaluate to bool")),
            None => {}
        }
    }
}

impl Expressions {
    pub(super) fn compile(jwt: &Authenticator, path: &str, errors: &mut Vec<FieldError>) -> Self {
        let with = |name, of| Environment::new(Mode::Stored).variable(name, of);
        let environment = with("claims", Type::map(Type::String, Type::Any));
        let mut compiler = Compiler {
            environment,
            errors,
        };
        let mappings = &jwt.claim_mappings;
        let field = |name: &str| format!("{path}.claimMappings.{name}.expression");
        let mut all = Self {
            username: compiler.optional(&field("username"), &mappings.username.expression),
            groups: compiler.optional(&field("groups"), &mappings.groups.expression),
            uid: compiler.optional(&field("uid"), &mappings.uid.expression),
            ..Self::default()
        };
        for (at, extra) in mappings.extra.iter().enumerate() {
            let field = format!("{path}.claimMappings.extra[{at}].valueExpression");
            let compiled = compiler.required(&field, &extra.value_expression);
            all.extra
                .extend(compiled.map(|compiled| (extra.key.clone(), compiled)));
        }
        for (at, rule) in jwt.claim_validation_rules.iter().enumerate() {
            if !rule.expression.is_empty() {
                let field = format!("{path}.claimValidationRules[{at}].expression");
                compiler.rule(
                    &mut all.claim_rules,
                    &field,
                    &rule.expression,
                    &rule.message,
                );
            }
        }
        compiler.environment = with("user", Type::user_info());
        for (at, rule) in jwt.user_validation_rules.iter().enumerate() {
            let field = format!("{path}.userValidationRules[{at}].expression");
            compiler.rule(&mut all.user_rules, &field, &rule.expression, &rule.message);
        }
        if all.trusts_unverified_email() {
            let text = &*mappings.username.expression;
            errors.push(FieldError::invalid(
                field("username"),
                text,
                NEEDS_VERIFICATION,
            ));
        }
        all
    }

    fn trusts_unverified_email(&self) -> bool {
        let others = self
            .extra
            .iter()
            .chain(&self.claim_rules)
            .map(|(_, one)| one);
        let mut all = self.username.iter().chain(others);
        self.username
            .as_ref()
            .is_some_and(|name| name.program.selects("claims", "email"))
            && !all.any(|one| one.program.selects("claims", "email_verified"))
    }

    pub(super) fn has_username(&self) -> bool {
        self.username.is_some()
    }

    /// Completes a user from the claims, and applies the rules.
    pub(super) fn apply(&self, claims: Node<'_>, user: &mut User) -> Result<(), String> {
        if *self == Self::default() {
            return Ok(());
        }
        let failed =
            |what: &'static str| move |error| format!("oidc: error evaluating {what}: {error}");
        let mut scope = Scope::new();
        scope.bind("claims", Value::of_claims(claims));
        if let Some(name) = &self.username {
            user.name = name
                .string("username", &mut scope)
                .map_err(failed("username claim expression"))?;
            if user.name.is_empty() {
                return Err("oidc: empty username via CEL expression is not allowed".to_string());
            }
        }
        if let Some(groups) = &self.groups {
            user.groups = groups
                .strings(&mut scope)
                .map_err(failed("group claim expression"))?;
        }
        if let Some(uid) = &self.uid {
            user.uid = uid
                .string("uid", &mut scope)
                .map_err(failed("uid claim expression"))?;
        }
        for (key, extra) in &self.extra {
            let values = extra
                .strings(&mut scope)
                .map_err(failed("extra claim expression"))?;
            if !values.is_empty() {
                user.extra.insert(key.clone(), values);
            }
        }
        enforce(&self.claim_rules, &mut scope).map_err(failed("claim validation expression"))?;
        let user = document(user);
        let mut scope = Scope::new();
        scope.bind("user", Value::of_claims(user.root()));
        enforce(&self.user_rules, &mut scope).map_err(failed("user info validation rule"))
    }
}

impl Expression {
    fn evaluate<'a>(&self, scope: &mut Scope<'a>) -> Result<Value<'a>, String> {
        let result = self.program.evaluate(scope).result;
        result.map_err(|error| format!("expression '{}' resulted in error: {error}", self.text))
    }

    fn string(&self, what: &str, scope: &mut Scope<'_>) -> Result<String, String> {
        let text = self.evaluate(scope)?.as_str().map(str::to_string);
        text.ok_or_else(|| format!("{what} claim expression must return a string"))
    }

    /// `null` and empty strings stand for nothing.
    fn strings(&self, scope: &mut Scope<'_>) -> Result<Vec<String>, String> {
        let value = self.evaluate(scope)?;
        let items: Vec<Value<'_>> = match value.items() {
            Some(items) => items.collect(),
            None => Vec::from_iter((!value.is_null()).then_some(value)),
        };
        let texts = items
            .iter()
            .map(Value::as_str)
            .filter(|text| *text != Some(""));
        let texts = texts
            .map(|text| text.map(str::to_string))
            .collect::<Option<_>>();
        texts.ok_or_else(|| "expression must return a string or a list of strings".to_string())
    }
}

fn enforce(rules: &[(String, Expression)], scope: &mut Scope<'_>) -> Result<(), String> {
    for (message, rule) in rules {
        if rule.evaluate(scope)?.as_bool() != Some(true) {
            return Err(format!(
                "validation expression '{}' failed: {message}",
                rule.text
            ));
        }
    }
    Ok(())
}

/// The value of `user`, in which every field is present.
fn document(user: &User) -> Doc {
    let mut doc = Doc::new();
    let top = doc.top();
    doc.set(top, "username", &user.name);
    doc.set(top, "uid", &user.uid);
    let extra = doc.set(top, "extra", New::Object);
    for (key, values) in &user.extra {
        doc.set_list(extra, key, values);
    }
    doc.set_list(top, "groups", &user.groups);
    doc
}
