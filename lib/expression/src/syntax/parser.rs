//! A recursive-descent parser for cel-go's grammar. It stops at the first syntax error, which it
//! words as cel-go's generated parser does.

use std::sync::Arc;

use super::lexer::{self, Class, Token};
use super::{Call, Entry, Expr, Id, Kind, Macros, Selection, Tree, literal};
use crate::error::Issues;
use crate::escape::is_reserved;
use crate::value::Value;

const MAX_CODE_POINTS: usize = 100_000;

/// The bound on nested parentheses and on the operators above a leaf.
const MAX_DEPTH: usize = 250;

/// The tokens that can start an expression.
const OPERAND: &str = "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, \
                       NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}";

/// Parsing ends; the reason is among the issues.
pub(super) struct Stop;

pub(super) type Parsed<T = Id> = Result<T, Stop>;

pub(super) struct Parser<'t> {
    tokens: Vec<Token<'t>>,
    next: usize,
    depth: usize,
    max_nodes: usize,
    pub(super) macros: Macros,
    pub(super) tree: Tree,
    pub(super) issues: Issues,
}

pub(crate) fn parse(source: &str, macros: Macros) -> Result<Tree, Issues> {
    let mut issues = Issues::default();
    let size = source.chars().count();
    if size > MAX_CODE_POINTS {
        let limit = MAX_CODE_POINTS;
        let text = format!("expression code point size exceeds limit: size: {size}, limit {limit}");
        issues.add(None, text);
        return Err(issues);
    }
    let mut parser = Parser {
        tokens: lexer::tokens(source, &mut issues),
        next: 0,
        depth: 0,
        // Only chains of `optMap`, each link of which doubles the tree, come near this.
        max_nodes: 1000 + 4 * size,
        macros,
        tree: Tree::default(),
        issues,
    };
    if let Ok(root) = parser.expression() {
        parser.tree.root = root;
        if parser.peek(0).class != Class::End {
            let is_extra = parser.peek(1).class == Class::End;
            parser.unexpected(is_extra, "<EOF>");
        }
    }
    parser.issues.or(parser.tree)
}

/// The precedence and the function of a binary operator.
fn binary_operator(token: Token<'_>) -> Option<(u8, &'static str)> {
    Some(match token.text {
        "||" => (1, "_||_"),
        "&&" => (2, "_&&_"),
        "==" => (3, "_==_"),
        "!=" => (3, "_!=_"),
        "<" => (3, "_<_"),
        "<=" => (3, "_<=_"),
        ">" => (3, "_>_"),
        ">=" => (3, "_>=_"),
        "in" => (3, "@in"),
        "+" => (4, "_+_"),
        "-" => (4, "_-_"),
        "*" => (5, "_*_"),
        "/" => (5, "_/_"),
        "%" => (5, "_%_"),
        _ => return None,
    })
}

fn starts_operand(token: Token<'_>) -> bool {
    match token.class {
        Class::Symbol => {
            ["[", "{", "(", ".", "-", "!", "true", "false", "null"].contains(&token.text)
        }
        class => class != Class::End && class != Class::Quoted,
    }
}

impl<'t> Parser<'t> {
    fn peek(&self, ahead: usize) -> Token<'t> {
        self.tokens[(self.next + ahead).min(self.tokens.len() - 1)]
    }

    /// Consumes a symbol if it is next, and returns its offset.
    fn eat(&mut self, symbol: &str) -> Option<usize> {
        let token = self.peek(0);
        self.next += usize::from(token.text == symbol);
        (token.text == symbol).then_some(token.at)
    }

    fn expect(&mut self, symbol: &str) -> Parsed<usize> {
        self.eat(symbol).ok_or_else(|| self.missing(symbol))
    }

    fn missing(&mut self, symbol: &str) -> Stop {
        let token = self.peek(0);
        let is_extra = self.peek(1).text == symbol;
        let could_follow = match symbol {
            ":" => starts_operand(token),
            _ => token.class == Class::End,
        };
        if is_extra || !could_follow {
            return self.unexpected(is_extra, &format!("'{symbol}'"));
        }
        self.fail(format!("missing '{symbol}' at '{}'", token.text))
    }

    fn unexpected(&mut self, is_extra: bool, expected: &str) -> Stop {
        let verdict = if is_extra { "extraneous" } else { "mismatched" };
        let found = self.peek(0).text.replace('\n', "\\n");
        self.fail(format!("{verdict} input '{found}' expecting {expected}"))
    }

    fn fail(&mut self, message: String) -> Stop {
        let at = self.peek(0).at;
        self.issues.add(at, format!("Syntax error: {message}"));
        Stop
    }

    fn exceeded(&mut self, message: &str) -> Stop {
        self.issues.add(None, message);
        Stop
    }

    pub(super) fn add(&mut self, at: usize, kind: Kind) -> Parsed {
        let children = kind.children().into_iter();
        let heights = children.map(|child| self.tree.nodes[child].height + 1);
        let height = heights.max().unwrap_or(0);
        if height > MAX_DEPTH {
            return Err(self.exceeded("max recursion depth exceeded"));
        }
        if self.tree.nodes.len() >= self.max_nodes {
            return Err(self.exceeded("expression is too large after macro expansion"));
        }
        let kind = Arc::new(kind);
        self.tree.nodes.push(Expr { at, height, kind });
        Ok(self.tree.nodes.len() - 1)
    }

    pub(super) fn call(&mut self, at: usize, name: &str, member: bool, args: &[Id]) -> Parsed {
        let (name, args) = (name.into(), args.to_vec());
        self.add(at, Kind::Call(Call { name, member, args }))
    }

    /// Reports an error after which parsing goes on, and returns a placeholder.
    pub(super) fn invalid(&mut self, at: usize, message: &str) -> Parsed {
        self.issues.add(at, message);
        self.add(at, Kind::Literal(Value::Null))
    }

    fn expression(&mut self) -> Parsed {
        if self.depth == MAX_DEPTH {
            return Err(self.exceeded("expression recursion limit exceeded: 250"));
        }
        self.depth += 1;
        let mut result = self.binary(1)?;
        if let Some(at) = self.eat("?") {
            let then = self.binary(1)?;
            self.expect(":")?;
            let otherwise = self.expression()?;
            result = self.call(at, "_?_:_", false, &[result, then, otherwise])?;
        }
        self.depth -= 1;
        Ok(result)
    }

    fn binary(&mut self, lowest: u8) -> Parsed {
        let mut left = self.unary()?;
        while let Some((level, name)) = binary_operator(self.peek(0)).filter(|op| op.0 >= lowest) {
            let operator = self.peek(0);
            let mut args = vec![left];
            while (args.len() == 1 || level <= 2) && self.eat(operator.text).is_some() {
                args.push(self.binary(level + 1)?);
            }
            left = self.call(operator.at, name, false, &args)?;
        }
        Ok(left)
    }

    fn is_signed_number(&self) -> bool {
        self.peek(0).text == "-" && matches!(self.peek(1).class, Class::Int | Class::Double)
    }

    fn unary(&mut self) -> Parsed {
        let first = self.peek(0);
        let mut is_odd = false;
        if matches!(first.text, "!" | "-") && !self.is_signed_number() {
            while self.eat(first.text).is_some() {
                is_odd = !is_odd;
            }
        }
        let mut operand = self.primary()?;
        while matches!(self.peek(0).text, "." | "[") {
            operand = self.suffix(operand)?;
        }
        match is_odd {
            true if first.text == "!" => self.call(first.at, "!_", false, &[operand]),
            true => self.call(first.at, "-_", false, &[operand]),
            false => Ok(operand),
        }
    }

    /// An index, a field or a method.
    fn suffix(&mut self, operand: Id) -> Parsed {
        let opening = self.peek(0);
        self.next += 1;
        let optional = self.eat("?").is_some();
        if opening.text == "[" {
            let index = self.expression()?;
            self.expect("]")?;
            let name = if optional { "_[?_]" } else { "_[_]" };
            return self.call(opening.at, name, false, &[operand, index]);
        }
        let name = self.field()?;
        if !optional && let Some(at) = self.eat("(") {
            let args = self.arguments(vec![operand])?;
            return self.call_or_macro(at, name, true, &args);
        }
        let selection = match optional {
            true => Selection::Optional,
            false => Selection::Plain,
        };
        self.add(opening.at, Kind::Select(operand, name.into(), selection))
    }

    fn field(&mut self) -> Parsed<&'t str> {
        let token = self.peek(0);
        match (token.class, token.text) {
            (Class::Identifier, _) => {}
            (Class::Quoted, _) => self.issues.add(token.at, "unsupported syntax: '`'"),
            (_, "true" | "false" | "null") => return Err(self.unexpected(false, "IDENTIFIER")),
            (class, text) => {
                let before = self.tokens[self.next - 1].text;
                let text = if class == Class::End { "" } else { text };
                return Err(self.fail(format!("no viable alternative at input '{before}{text}'")));
            }
        }
        self.next += 1;
        Ok(token.text)
    }

    fn arguments(&mut self, mut args: Vec<Id>) -> Parsed<Vec<Id>> {
        let mut more = self.peek(0).text != ")";
        while more {
            args.push(self.expression()?);
            more = self.eat(",").is_some();
        }
        self.expect(")")?;
        Ok(args)
    }

    fn primary(&mut self) -> Parsed {
        let token = self.peek(0);
        match (token.class, token.text) {
            (Class::Identifier, _) | (_, ".") => self.named(),
            (_, "(") => {
                self.next += 1;
                let inner = self.expression()?;
                self.expect(")").map(|_| inner)
            }
            (_, "[" | "{") => self.aggregate(None),
            _ => self.literal(),
        }
    }

    fn literal(&mut self) -> Parsed {
        let at = self.peek(0).at;
        let negative = self.is_signed_number();
        self.next += usize::from(negative);
        let token = self.peek(0);
        if !starts_operand(token) || matches!(token.text, "!" | "-") {
            let is_extra = starts_operand(self.peek(1));
            return Err(self.unexpected(is_extra, OPERAND));
        }
        self.next += 1;
        match literal::value(token, negative) {
            Ok(value) => self.add(at, Kind::Literal(value)),
            Err(message) => self.invalid(at, message),
        }
    }

    /// An identifier, a global call or a struct.
    fn named(&mut self) -> Parsed {
        if let Some(name) = self.struct_name() {
            return self.aggregate(Some(&name));
        }
        // There are no containers, so a leading dot changes nothing.
        self.eat(".");
        let at = self.peek(0).at;
        let name = self.field()?;
        if is_reserved(name) {
            self.reserved(at, name);
        }
        let Some(at) = self.eat("(") else {
            return self.add(at, Kind::Ident(name.into()));
        };
        let args = self.arguments(Vec::new())?;
        self.call_or_macro(at, name, false, &args)
    }

    fn reserved(&mut self, at: usize, name: &str) {
        self.issues.add(at, format!("reserved identifier: {name}"));
    }

    /// Consumes `a.b.c` if a brace follows.
    fn struct_name(&mut self) -> Option<String> {
        let first = usize::from(self.peek(0).text == ".");
        let mut last = first;
        while self.peek(last).class == Class::Identifier && self.peek(last + 1).text == "." {
            last += 2;
        }
        if self.peek(last).class != Class::Identifier || self.peek(last + 1).text != "{" {
            return None;
        }
        let name = (first..=last).map(|ahead| self.peek(ahead).text).collect();
        self.next += last + 1;
        Some(name)
    }

    /// A list, a map, or with a name a struct.
    fn aggregate(&mut self, name: Option<&str>) -> Parsed {
        let opening = self.peek(0);
        self.next += 1;
        let is_list = opening.text == "[";
        let closing = if is_list { "]" } else { "}" };
        let mut entries = Vec::new();
        let mut more = self.eat(",").is_none();
        while more && self.peek(0).text != closing {
            entries.push(self.entry(is_list, name.is_some())?);
            more = self.eat(",").is_some();
        }
        self.expect(closing)?;
        let kind = match name {
            Some(name) => Kind::Struct(name.into(), entries),
            None if is_list => Kind::List(entries),
            None => Kind::Map(entries),
        };
        self.add(opening.at, kind)
    }

    fn entry(&mut self, is_list: bool, is_struct: bool) -> Parsed<Entry> {
        let optional = self.eat("?").is_some();
        let mut key = None;
        if is_struct {
            key = Some(self.field_key()?);
        } else if !is_list {
            key = Some(self.expression()?);
            self.expect(":")?;
        }
        self.expression().map(|value| Entry {
            key,
            value,
            optional,
        })
    }

    fn field_key(&mut self) -> Parsed {
        let name = self.field()?.to_string();
        let colon = self.expect(":")?;
        self.add(colon, Kind::Literal(name.into()))
    }
}
