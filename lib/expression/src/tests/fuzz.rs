//! Random input never panics.

use api::doc::Doc;
use proptest::prelude::*;
use proptest::sample::select;

use super::{run, with_object};
use crate::declared::Declared;
use crate::{Environment, Mode, Scope, Type, Value};

const OBJECT: &str = r#"{"a":[1,-1,"é",null,{"a":1.5}],"b":{"é":"%s"}}"#;

const LEAVES: &str = r#"0 1 -1 2 9223372036854775807 -9223372036854775808 18446744073709551615u 0.0 -1.5
    1e308 double('NaN') '' 'a' 'éé' '%s%.2f' '%e' '%x' '%.é' '-25:99' 'Asia/Tokyo' '(a|é)*' '::1' '1.2.3.4/0'
    'http://[::1%25é]/%é?%' 'a://%41é' '1.0.0-é' 'v0' '9e99999' '.5Ei' 'é-' b'\xff' true null [] {} object
    object.a object.b x optional.none() duration('-9223372036854775808ns') int timestamp(-62135596800)
    timestamp('9999-12-31T23:59:59Z') quantity('9e999') quantity('-1n') cidr('::/0') format.uri()
    format.dns1123LabelPrefix() semver('1.0.0-a.1') authorizer"#;

/// `$` is an operand.
const FORMS: &str = "$+$ $-$ $*$ $/$ $%$ $<$ $==$ $\tin\t$ $&&$ $||$ $?$:$ -$ !$ $[$] $[?$] $.a $.?a \
    has($.a) [$,$] [?$] {$:$} {?$:$} Object{a:$} JSONPatch{op:$} $.all(x,$) $.exists(x,y,$) $.map(x,$,$) \
    $.transformMap(x,y,$) $.transformMapEntry(x,y,$) $.sortBy(x,$) $.optMap(x,$) $.orValue($) size($) \
    int($) uint($) double($) string($) bytes($) timestamp($) duration($) type($) $.getHours($) \
    $.getDayOfYear($) $.charAt($) $.indexOf($,$) $.lastIndexOf($,$) $.substring($,$) $.split($,$) \
    $.replace($,$,$) $.join($) $.format([$,$]) $.findAll($,$) $.matches($) $.sum() $.max() $.sort() \
    $.slice($,$) $.flatten($) $.distinct() sets.equivalent($,$) url($).getQuery() url($).getHostname() \
    quantity($).asApproximateFloat() $.sub($).isInteger() semver($,true) $.compareTo($) $.containsIP($) \
    $.containsCIDR($) $.validate($) $.path($) optional.ofNonZeroValue($) $.last() strings.quote($)";

/// Expressions that mostly pass the checker, because their operands are `dyn`.
fn expressions() -> impl Strategy<Value = String> {
    let leaf = select(LEAVES.split_whitespace().collect::<Vec<_>>()).prop_map(str::to_string);
    leaf.prop_recursive(3, 12, 3, |operand| {
        let forms = select(FORMS.split(' ').collect::<Vec<_>>());
        (forms, prop::collection::vec(operand, 4)).prop_map(|(form, operands)| {
            let mut operands = operands
                .into_iter()
                .map(|operand| format!("dyn({operand})"));
            let filled = |part: &str| match part.strip_suffix('$') {
                Some(text) => format!("{text}{}", operands.next().unwrap()),
                None => part.to_string(),
            };
            form.split_inclusive('$').map(filled).collect()
        })
    })
}

proptest! {
    #[test]
    fn any_text_compiles_or_is_rejected(
        text in r#"(\PC|[-+*!?.,:(){}\[\]'"`\\\n]|[abru0x1e]|&&|==|'''|\\[uUx0]|has\(|\.all\(a,| in |null){0,12}"#
    ) {
        prop_assert!(!with_object(OBJECT, &text).is_empty());
    }

    #[test]
    fn any_expression_has_a_repeatable_outcome(texts in prop::collection::vec(expressions(), 8)) {
        let object = Doc::literal(OBJECT);
        let environment = Environment::for_device(Mode::New, Declared::new(Type::Dyn, 1))
            .variable("object", Type::Dyn)
            .variable("x", Type::Dyn)
            .with_authorizer()
            .with_patch_types();
        let decisions = crate::Decisions::default();
        let mut scope = Scope::new();
        scope.bind("object", Value::of(object.root()));
        scope.bind_authorizer(&decisions, &crate::AccessCheck::default());
        for program in texts.iter().filter_map(|text| environment.compile(text).ok()) {
            prop_assert_eq!(run(&program, &mut scope), run(&program, &mut scope));
        }
    }
}
