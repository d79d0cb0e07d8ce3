//! Kubernetes' JSONPath, as printer columns use it: one expression, without braces or `range`.
//!
//! It differs from RFC 9535: `\.` escapes a dot in a name, an index out of range is an error, and
//! a filter compares only values of one type. Missing keys give no result and no error.

mod parse;

use std::cmp::Ordering;

use crate::doc::{Doc, Kind, Node};

/// A parsed expression.
#[derive(Debug, Clone)]
pub struct JsonPath(Vec<Step>);

#[derive(Debug, Clone)]
enum Step {
    Field(String),
    /// `.*`
    Wildcard,
    /// `..`
    Descendants,
    /// `[1]`
    Index(i64),
    /// `[start:end:step]`
    Slice([Option<i64>; 3]),
    /// `[a,b]`
    Union(Vec<Vec<Step>>),
    /// `[?(@.a)]`
    Exists(Vec<Step>),
    /// `[?(@.a==1)]`
    Compare(Vec<Step>, String, Vec<Step>),
    /// A value only as the operand of a filter.
    Literal(Doc),
    /// A bare word, which upstream parses but cannot evaluate.
    Identifier(String),
}

type Found<'d> = Result<Vec<Node<'d>>, String>;

impl JsonPath {
    /// Parses an expression such as `.status.conditions[?(@.type=="Ready")].status`.
    ///
    /// # Errors
    ///
    /// With upstream's text, if it is malformed.
    pub fn parse(text: &str) -> Result<Self, String> {
        parse::steps(text, 0).map(Self)
    }

    /// The first result; none if there is none or evaluation fails.
    pub fn first<'d>(&self, root: Node<'d>) -> Option<Node<'d>> {
        self.find(root).ok()?.first().copied()
    }

    /// All results.
    ///
    /// # Errors
    ///
    /// If a step does not fit the value, or the work is out of proportion to the document's size,
    /// as it is when unions multiply.
    pub fn find<'d>(&self, root: Node<'d>) -> Found<'d> {
        let visits_left = 1024 + 16 * root.doc().cells.len();
        Evaluator { visits_left }.steps(&self.0, vec![root])
    }
}

struct Evaluator {
    visits_left: usize,
}

impl Evaluator {
    fn spend(&mut self, visits: usize) -> Result<(), String> {
        let left = self.visits_left.checked_sub(visits);
        self.visits_left = left.ok_or("the JSONPath takes too much work")?;
        Ok(())
    }

    fn steps<'d>(&mut self, steps: &[Step], mut values: Vec<Node<'d>>) -> Found<'d> {
        for step in steps {
            self.spend(1)?;
            let mut found = Vec::new();
            if let Step::Union(branches) = step {
                for branch in branches {
                    self.spend(1 + values.len())?;
                    found.extend(self.steps(branch, values.clone())?);
                }
            } else {
                for value in values {
                    self.spend(1 + value.len())?;
                    self.step(step, value, &mut found)?;
                }
            }
            values = found;
        }
        Ok(values)
    }

    fn step<'d>(
        &mut self,
        step: &Step,
        value: Node<'d>,
        found: &mut Vec<Node<'d>>,
    ) -> Result<(), String> {
        match step {
            Step::Field(name) => found.extend(value.get(name)),
            Step::Wildcard => found.extend(value.children()),
            Step::Descendants => {
                let mut todo = vec![value];
                while let Some(next) = todo.pop() {
                    let children: Vec<_> = next.children().collect();
                    self.spend(children.len())?;
                    found.extend((!children.is_empty()).then_some(next));
                    todo.extend(children.into_iter().rev());
                }
            }
            Step::Index(_) | Step::Slice(_) if value.is_null() => {}
            Step::Identifier(name) => return Err(format!("unrecognized identifier {name}")),
            Step::Literal(_) | Step::Union(_) => return Err("not a path".to_string()),
            _ if value.kind() != Kind::List => {
                return Err(format!("{} is not array or slice", value.kind().go_name()));
            }
            Step::Index(index) => {
                let end = (*index != -1).then_some(index.saturating_add(1));
                found.extend(slice(value, [Some(*index), end, None])?);
            }
            Step::Slice(bounds) => found.extend(slice(value, *bounds)?),
            Step::Exists(path) => {
                for item in value.children() {
                    if !self.steps(path, vec![item])?.is_empty() {
                        found.push(item);
                    }
                }
            }
            Step::Compare(left, operator, right) => {
                for item in value.children() {
                    if let Some(left) = self.operand(left, item)?
                        && let Some(right) = self.operand(right, item)?
                        && compare(left, operator, right)?
                    {
                        found.push(item);
                    }
                }
            }
        }
        Ok(())
    }

    fn operand<'a>(
        &mut self,
        steps: &'a [Step],
        item: Node<'a>,
    ) -> Result<Option<Node<'a>>, String> {
        if let [Step::Literal(value)] = steps {
            return Ok(Some(value.root()));
        }
        match self.steps(steps, vec![item])?[..] {
            [] => Ok(None),
            [one] => Ok(Some(one)),
            _ => Err("can only compare one element at a time".to_string()),
        }
    }
}

fn slice(list: Node<'_>, [start, end, step]: [Option<i64>; 3]) -> Found<'_> {
    let length = list.len();
    let position = |index: i64| match usize::try_from(index) {
        Ok(index) => Some(index),
        Err(_) => length.checked_sub(usize::try_from(index.unsigned_abs()).ok()?),
    };
    let (start, end) = (
        start.map_or(Some(0), position),
        end.map_or(Some(length), position),
    );
    let step = usize::try_from(step.unwrap_or(1))
        .ok()
        .filter(|step| *step > 0);
    match start.zip(end) {
        Some((start, end)) if start == end => Ok(Vec::new()),
        Some((start, end)) if start < end && end <= length => {
            let items = list.children().take(end).skip(start);
            Ok(items.step_by(step.ok_or("step must be > 0")?).collect())
        }
        _ => Err(format!("array index out of bounds: length {length}")),
    }
}

fn compare(left: Node<'_>, operator: &str, right: Node<'_>) -> Result<bool, String> {
    let order = match (left.kind(), right.kind()) {
        (Kind::String, Kind::String) => Some(left.as_str().cmp(&right.as_str())),
        (Kind::Int, Kind::Int) => Some(left.as_i64().cmp(&right.as_i64())),
        (Kind::Number, Kind::Number) => left.as_f64().partial_cmp(&right.as_f64()),
        (Kind::True | Kind::False, Kind::True | Kind::False) if matches!(operator, "==" | "!=") => {
            Some(left.as_bool().cmp(&right.as_bool()))
        }
        _ => None,
    };
    let order: Ordering = order.ok_or("incompatible types for comparison")?;
    Ok(match operator {
        "==" => order.is_eq(),
        "!=" => order.is_ne(),
        "<" => order.is_lt(),
        "<=" => order.is_le(),
        ">" => order.is_gt(),
        ">=" => order.is_ge(),
        _ => return Err(format!("unrecognized filter operator {operator}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(path: &str, json: &str) -> Result<String, String> {
        let doc = Doc::literal(json);
        let found = JsonPath::parse(path)?.find(doc.root())?;
        Ok(Vec::from_iter(found.iter().map(Node::to_string)).join(" "))
    }

    #[test]
    fn paths_select_values() {
        let json = r#"{"m":{"a.b/c":1,"d":null},"l":[{"t":"A)","n":1,"on":true},{"t":"B","n":2},{"n":3}]}"#;
        for (path, want) in [
            (r".m.a\.b/c", "1"),
            (r".m['a\.b/c']", "1"),
            (".m.*", "1 null"),
            (".m.d[0]", ""),
            (".missing.x", ""),
            (".l[*].n", "1 2 3"),
            (".l[-1].n", "3"),
            (".l[1:].n", "2 3"),
            (".l[::2].n", "1 3"),
            (".l[2, 0].n", "3 1"),
            ("..n", "1 2 3"),
            (r#".l[?(@.t=="A)")].n"#, "1"),
            (".l[?(@.t == 'B')].n", "2"),
            (".l[?(@.n>=2)].n", "2 3"),
            (".l[?(@.on==true)].n", "1"),
            (".l[?(@.t)].n", "1 2"),
        ] {
            assert_eq!(find(path, json).as_deref(), Ok(want), "{path}");
        }
        for (path, want) in [
            (".l[3]", "array index out of bounds: length 3"),
            (".m[0]", "object is not array or slice"),
            (".l[?(@.n=='1')]", "incompatible types for comparison"),
            (".l[?(@.t==B)]", "unrecognized identifier B"),
            (".l[", "unterminated array"),
            (".l[x]", "invalid array index x"),
            (".l[?(@.t", "unterminated filter"),
            (".l,", "unrecognized character in action: U+002C ','"),
        ] {
            assert_eq!(find(path, json), Err(want.to_string()), "{path}");
        }
    }

    #[test]
    fn unions_cannot_multiply_without_bound() {
        let json = "[".repeat(60) + &"]".repeat(60);
        let error = find(&"[0,0]".repeat(59), &json).unwrap_err();
        assert_eq!(error, "the JSONPath takes too much work");
    }
}
