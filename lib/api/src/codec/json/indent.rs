//! JSON for people: an indented form of what the writer wrote.

use crate::codec::INDENT_MAX;

/// Appends compact JSON with a line for every member, indented by `width` blanks a level. What is no
/// JSON comes out as some text.
pub fn indent(compact: &[u8], width: usize, out: &mut Vec<u8>) {
    indent_from(0, compact, width, out);
}

/// Like [`indent`], for one part of a document. `depth` is what the previous part returned, or 0. A part must not end
/// inside a string, or between the brackets of an empty list or object.
pub fn indent_from(mut depth: usize, compact: &[u8], width: usize, out: &mut Vec<u8>) -> usize {
    let mut in_string = false;
    let mut bytes = compact.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        if in_string {
            out.push(byte);
            match byte {
                b'\\' => out.extend(bytes.next()),
                b'"' => in_string = false,
                _ => {}
            }
            continue;
        }
        match byte {
            b'{' | b'[' => {
                out.push(byte);
                if let Some(end) = bytes.next_if(|next| matches!(next, b'}' | b']')) {
                    out.push(end);
                } else {
                    depth += width;
                    new_line(depth, out);
                }
            }
            b'}' | b']' => {
                depth = usize::saturating_sub(depth, width);
                new_line(depth, out);
                out.push(byte);
            }
            b',' => {
                out.push(byte);
                new_line(depth, out);
            }
            b':' => out.extend_from_slice(b": "),
            b'"' => {
                out.push(byte);
                in_string = true;
            }
            _ => out.push(byte),
        }
    }
    depth
}

fn new_line(depth: usize, out: &mut Vec<u8>) {
    out.push(b'\n');
    out.resize(out.len() + depth.min(INDENT_MAX), b' ');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_get_lines_of_their_own() {
        let mut out = Vec::new();
        indent(
            br#"{"a":[1,{"b":"x, \"{y}: z"}],"c":{},"d":[],"e":null}"#,
            2,
            &mut out,
        );
        let want = r#"{
  "a": [
    1,
    {
      "b": "x, \"{y}: z"
    }
  ],
  "c": {},
  "d": [],
  "e": null
}"#;
        assert_eq!(String::from_utf8(out).unwrap(), want);
    }
}
