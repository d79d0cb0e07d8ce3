//! Counted and estimated cost.

use super::rule;

const SCHEMA: &str = r#"{"type":"object","properties":{
    "n":{"type":"integer"}, "s":{"type":"string","maxLength":10}, "absent":{"type":"string","enum":["abc"]},
    "l":{"type":"array","maxItems":5,"items":{"type":"string","maxLength":10}},
    "m":{"type":"object","maxProperties":4,"additionalProperties":{"type":"integer"}},
    "open":{"type":"array","items":{"type":"integer"}}}}"#;

const OBJECT: &str = r#"{"n":1,"s":"abcdefghijkl","l":["a","b","c"],"m":{"a":1},"open":[]}"#;

#[test]
fn costs_are_those_of_cel_go() {
    let cases = [
        ("self.n == 1", 3, 2),
        ("has(self.n)", 1, 1),
        ("self.s == self.s", 6, 8),
        ("self.n in [1, 2]", 2, 14),
        ("self.s in self.l", 7, 9),
        ("self.m[self.l[0]]", 5, 6),
        ("self.n > 0 ? self.s : self.absent", 4, 5),
        ("self.?absent.orValue('')", 1, 3),
        ("self.s.matches('^[a-z]+$')", 6, 12),
        ("self.s.startsWith('a')", 4, 3),
        ("self.l.all(x, x.size() > 0)", 21, 33),
        ("self.l.exists(x, x == 'a')", 12, 33),
        ("self.l.exists_one(x, x == 'a')", 12, 24),
        ("self.l.filter(x, x == 'a')", 22, 88),
        ("self.l.map(x, 1)", 9, 73),
        ("self.m.transformMap(k, v, v)", 7, 49),
        ("self.l.join('-').split('-')", 4, 64),
        ("self.l.isSorted()", 2, 27),
        ("self.l.sort()", 31, 66),
        ("sets.contains(self.l, self.l)", 14, 30),
        ("{'a': self.n}", 32, 32),
        ("self.open.all(x, true)", 3, 4_718_592),
    ];
    let found = cases.map(|(text, ..)| {
        let (_, counted, estimated) = rule(SCHEMA, OBJECT, text);
        (text, counted, estimated)
    });
    assert_eq!(found, cases);
}

#[test]
fn estimates_saturate() {
    let text = "self.open.all(a, self.open.all(b, self.open.all(c, self.open.all(d, true))))";
    assert_eq!(
        rule(SCHEMA, OBJECT, text),
        ("true".to_string(), 3, u64::MAX)
    );
}
