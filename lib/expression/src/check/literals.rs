//! Checks of literals in a well-typed expression: lists and maps are homogeneous, and constant
//! durations, timestamps, regular expressions and format strings are valid.

use api::pattern::Pattern;

use super::{Checked, mismatch};
use crate::error::Issues;
use crate::library::formatting::{self, Piece};
use crate::meter::Meter;
use crate::syntax::{Call, Entry, Id, Kind};
use crate::types::Type;
use crate::value::Value;

pub(crate) fn check_literals(checked: Checked) -> Result<Checked, Issues> {
    let mut issues = Issues::default();
    validate(&checked, &mut issues);
    issues.or(checked)
}

fn validate(checked: &Checked, issues: &mut Issues) {
    let mut pending = vec![(checked.tree.root, false)];
    // The arguments of `format` may have any types.
    while let Some((id, mut in_format)) = pending.pop() {
        match &checked.tree[id] {
            Kind::Call(call) if &*call.name == "format" => {
                in_format = true;
                if let Err((culprit, message)) = format_call(checked, id, call) {
                    issues.add(checked.tree.at(culprit), message);
                }
            }
            Kind::Call(call) => argument(checked, id, call, issues),
            Kind::List(entries) if !in_format => homogeneous(checked, entries, issues),
            Kind::Map(entries) if !in_format => homogeneous(checked, entries, issues),
            _ => {}
        }
        let children = checked.tree[id].children().into_iter();
        pending.extend(children.map(|child| (child, in_format)));
    }
}

fn argument(checked: &Checked, id: Id, call: &Call, issues: &mut Issues) {
    // As upstream, this takes the text for the pattern in `matches(text, pattern)`.
    let Some(&first) = call.args.get(usize::from(call.member)) else {
        return;
    };
    let Some(literal) = checked.tree.literal(first) else {
        return;
    };
    let is_valid = match &*call.name {
        "matches" => literal
            .as_str()
            .is_none_or(|text| Pattern::new(text).is_ok()),
        "duration" | "timestamp" => checked.overloads[id].iter().all(|overload| {
            (overload.run)(std::slice::from_ref(literal), &mut Meter::started()).is_ok()
        }),
        _ => true,
    };
    if !is_valid {
        issues.add(
            checked.tree.at(first),
            format!("invalid {} argument", call.name),
        );
    }
}

fn homogeneous(checked: &Checked, entries: &[Entry], issues: &mut Issues) {
    let value_type = |entry: &Entry| {
        let of = &checked.types[entry.value];
        of.optional_inner().filter(|_| entry.optional).unwrap_or(of)
    };
    let mut agree = |id: Id, expected: &Type, found: &Type| {
        if expected != found {
            mismatch(issues, checked.tree.at(id), expected, found);
        }
        expected == found
    };
    for entry in entries.iter().skip(1) {
        if let (Some(first), Some(key)) = (entries[0].key, entry.key) {
            agree(key, &checked.types[first], &checked.types[key]);
        }
        // A list reports only its first mismatch.
        if !agree(entry.value, value_type(&entries[0]), value_type(entry)) && entry.key.is_none() {
            return;
        }
    }
}

fn format_call(checked: &Checked, id: Id, call: &Call) -> Result<(), (Id, String)> {
    let tree = &checked.tree;
    let template = tree.literal(call.args[0]).and_then(Value::as_str);
    let (Some(template), Kind::List(args)) = (template, &tree[call.args[1]]) else {
        return Ok(());
    };
    let mut used = 0;
    for piece in formatting::pieces(template, args.len()) {
        if let Piece::Clause(clause) = piece.map_err(|message| (id, message))? {
            let mut pending = vec![args[used].value];
            while let Some(arg) = pending.pop() {
                let of = &checked.types[arg];
                if *of != Type::Dyn && !clause.accepts(of.head()) {
                    let name = if let Type::Object(_) = of {
                        of.to_string()
                    } else {
                        of.head().into()
                    };
                    return Err((arg, clause.rejection(&name)));
                }
                if let Kind::List(_) | Kind::Map(_) = tree[arg] {
                    pending.extend(tree[arg].children().into_iter().rev());
                }
            }
            used += 1;
        }
    }
    if used < args.len() {
        let counts = format!("expected {used}, got {}", args.len());
        return Err((
            id,
            format!("too many arguments supplied to string.format ({counts})"),
        ));
    }
    Ok(())
}
