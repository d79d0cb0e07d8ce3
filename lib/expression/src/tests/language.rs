//! The language and the libraries.

use super::{assert_cases, outcome, with_object};

#[test]
fn operators_and_macros() {
    assert_cases(
        r#"
        1 + 2 * 3 - 4 / 2 % 3 == 5 && -9223372036854775808 < 0x10 && 2u > 1.5
        9223372036854775807 + 1 => integer overflow
        1u - 2u => unsigned integer overflow
        1 / 0 == 1 || true
        1 / 0 == 1 && true => division by zero
        '\u00e9\x41' + r'\n' + """a"b""" == 'éA\\na"b' && b'\377' == b'\xff'
        [0, 1].exists(n, 1 / n == 1) && ![0, 1].all(n, 1 / n == 2)
        [1, 2, 3].map(n, n > 1, n * n) => [4,9]
        [1, 2, 3].filter(n, n != 2).exists_one(n, n == 3)
        {'a': 1}.transformMap(k, v, k + string(v)) => {"a":"a1"}
        ['x', 'y'].transformMapEntry(i, v, {v: i}) => {"x":0,"y":1}
        ['x', 'x'].transformMapEntry(i, v, {v: i}) => insert failed: key x already exists
        ['ccc', 'a', 'bb'].sortBy(s, s.size()) => ["a","bb","ccc"]
        {1: 'a'}[dyn(1.0)] == 'a' && dyn(1u) in [1, 2] && type([]) == list
        [?optional.none(), ?{'a': 1}.?a].first().optMap(n, n + 1).orValue(0) == 2
        string(1e6) + string(0.5) + string(duration('90s')) => "1e+060.590s"
        string(timestamp('2024-02-29T23:30:00.50+01:00') + duration('1h')) => 2024-03-01T00:30:00.5+01:00
        timestamp('2024-07-01T00:30:00Z').getDayOfWeek('America/New_York') == 0
        "#,
        outcome,
    );
}

#[test]
fn documents_without_a_schema() {
    let object = r#"{"a":{"n":1,"x":1.5,"none":null},"list":[1,"two"],"a-b":true}"#;
    assert_cases(
        r#"
        object.a.n == 1.0 && object.a.x > 1 && object.a.none == null && object['a-b']
        has(object.a.none) && !has(object.a.other) && 'two' in object.list
        object.a.other => no such key: other
        object.list[2] => index out of bounds: 2
        object.?b.c.orValue(7) == 7 && !has(object.?b.c)
        object.a.n + 'x' => no such overload
        object.a.n.lowerAscii() => no such overload: lowerAscii(int)
        object.a.all(k, k in ['n', 'x', 'none'])
        "#,
        |text| with_object(object, text),
    );
}

#[test]
fn libraries() {
    assert_cases(
        r#"
        'añb'.indexOf('b') == 2 && 'añbñ'.lastIndexOf('ñ', 2) == 1 && 'añb'.substring(1, 2) == 'ñ'
        'a,b,c'.split(',', 2) + 'xyz'.split('', 2) => ["a","b,c","x","yz"]
        ['A ', 'b'].join('-').lowerAscii().replace(' ', '') == 'a-b'
        '%s %d %.1f %x'.format([['a', 1.0], 2, 1234.56, 'hi']) => [\"a\", 1.000000] 2 1,234.6 6869
        'a1b22'.findAll('\\d+') == ['1', '22'] && 'a'.find('b') == '' && !'٤'.matches('\\d')
        [3, 1, 2].sort().isSorted() && [1, 2].sum() == 3 && ['b', 'a'].min() == 'a'
        [[1], [2, 1]].flatten().distinct().reverse() == lists.range(3).slice(1, 3).reverse()
        sets.equivalent([1, 2], [2, 1, 1]) && !sets.intersects([1], [2]) && sets.contains([1], [])
        url('https://u@[::1]:80/a b?k=1&k=2#f').getHostname() == '::1'
        url('https://h/a b?k=1&k=%32').getQuery() => {"k":["1","2"]}
        url('https://h/a b').getEscapedPath() == '/a%20b' && isURL('/x') && !isURL('../x')
        quantity('1.5Gi').isGreaterThan(quantity('1G')) && quantity('2k').sub(1).asInteger() == 1999
        quantity('1000m') == quantity('1') && !quantity('1000m').isInteger()
        cidr('10.1.2.3/8').masked().containsIP('10.9.0.1') && ip('fe80::1').isLinkLocalUnicast()
        !isIP('010.0.0.1') && !isIP('::ffff:1.2.3.4') && !ip.isCanonical('2001:DB8::1')
        semver('1.0.0-rc.2').isLessThan(semver('1.0.0-rc.10')) && semver('v01.2', true).minor() == 2
        format.dns1123Label().validate('A').hasValue() && !format.named('uuid').value().validate('00000000000000000000000000000000').hasValue()
        "#,
        outcome,
    );
}

#[test]
fn compile_errors() {
    assert_eq!(
        outcome("true &&\n\té + nope"),
        "compilation failed: ERROR: <input>:2:2: Syntax error: token recognition error at: 'é'\n \
         |  é + nope\n | .\u{ff3e}\nERROR: <input>:2:4: Syntax error: extraneous input '+' expecting \
         {'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, \
         STRING, BYTES, IDENTIFIER}\n |  é + nope\n | .\u{ff0e}.^"
    );
    assert_cases(
        r#"
        [1 => 1:3: Syntax error: missing ']' at '<EOF>'
        nope => 1:1: undeclared reference to 'nope' (in container '')
        1 + 'a' => 1:3: found no matching overload for '_+_' applied to '(int, string)'
        'a'.size(1) => 1:9: found no matching overload for 'size' applied to 'string.(int)'
        request.nope => 1:8: undefined field 'nope'
        [1].all(n, n) => 1:12: expected type 'bool' but found 'int'
        [1, 'a'] => 1:5: expected type 'int' but found 'string'
        has(1) => invalid argument to has() macro
        if => reserved identifier: if
        duration('1d') => 1:10: invalid duration argument
        'a'.matches('(') => invalid matches argument
        '%d'.format(['a']) => decimal clause can only be used on integers, was given string
        'a'.find('(') => program instantiation failed: error parsing regexp: missing closing )
        int('x') => program instantiation failed: type conversion error from 'string' to 'int'
        cel.bind(a, 1, a) => undeclared reference to 'cel'
        Object{} => undeclared reference to 'Object'
        "#,
        outcome,
    );
}

#[test]
fn only_stored_expressions_have_includes() {
    use crate::{Environment, Mode, Scope};

    let text =
        "[1, 2].includes(2) && ![1, 2].includes(3) && 'ab'.includes('ab') && !'ab'.includes('a')";
    let program = Environment::new(Mode::Stored).compile(text).unwrap();
    assert_eq!(super::run(&program, &mut Scope::new()).0, "true");
    assert!(outcome(text).contains("undeclared reference to 'includes'"));
}
