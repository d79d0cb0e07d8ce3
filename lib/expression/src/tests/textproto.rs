//! A reader of protobuf's text format, as far as the conformance cases use it.

/// A message, or a scalar with its bytes.
#[derive(Default)]
pub(super) struct Message {
    pub(super) fields: Vec<(String, Message)>,
    pub(super) bytes: Vec<u8>,
}

impl Message {
    pub(super) fn parse(rest: &mut &str) -> Self {
        let mut message = Self::default();
        while !skip(rest).is_empty() && !eat(rest, '}') {
            let name = word(rest, |c| c != ':' && c != '{').to_string();
            eat(rest, ':');
            let value = if eat(rest, '{') {
                Self::parse(rest)
            } else {
                Self::scalar(rest)
            };
            message.fields.push((name, value));
        }
        message
    }

    fn scalar(rest: &mut &str) -> Self {
        let mut scalar = Self::default();
        if !skip(rest).starts_with(['"', '\'']) {
            scalar.bytes = word(rest, |c| c != '}' && c != ',').into();
        }
        while skip(rest).starts_with(['"', '\'']) {
            let quote = take(rest, 1);
            while !rest.starts_with(quote) {
                character(rest, &mut scalar.bytes);
            }
            take(rest, 1);
        }
        scalar
    }

    pub(super) fn all<'m>(&'m self, name: &'m str) -> impl Iterator<Item = &'m Self> {
        self.fields
            .iter()
            .filter(move |field| field.0 == name)
            .map(|field| &field.1)
    }

    pub(super) fn get<'m>(&'m self, name: &'m str) -> Option<&'m Self> {
        self.all(name).next()
    }

    pub(super) fn text(&self) -> &str {
        str::from_utf8(&self.bytes).unwrap()
    }
}

impl std::ops::Index<&str> for Message {
    type Output = Self;

    fn index(&self, name: &str) -> &Self {
        &self.fields.iter().find(|field| field.0 == name).unwrap().1
    }
}

fn take<'t>(rest: &mut &'t str, length: usize) -> &'t str {
    let taken;
    (taken, *rest) = rest.split_at(length);
    taken
}

fn skip<'t>(rest: &mut &'t str) -> &'t str {
    loop {
        *rest = rest.trim_start_matches(|c: char| c.is_whitespace() || c == ',');
        if !rest.starts_with('#') {
            return rest;
        }
        take(rest, rest.find('\n').unwrap_or(rest.len()));
    }
}

fn eat(rest: &mut &str, symbol: char) -> bool {
    let is_next = skip(rest).starts_with(symbol);
    take(rest, is_next.into());
    is_next
}

fn word<'t>(rest: &mut &'t str, goes_on: fn(char) -> bool) -> &'t str {
    take(
        rest,
        rest.find(|c: char| c.is_whitespace() || !goes_on(c))
            .unwrap(),
    )
}

fn character(rest: &mut &str, out: &mut Vec<u8>) {
    let first = take(rest, rest.ceil_char_boundary(1));
    if first != "\\" {
        return out.extend(first.bytes());
    }
    let number = |rest: &mut &str, most: usize, radix: u32| {
        let length = rest
            .chars()
            .take(most)
            .take_while(|c| c.is_digit(radix))
            .count();
        u32::from_str_radix(take(rest, length), radix).unwrap()
    };
    if rest.starts_with(|c: char| c.is_ascii_digit()) {
        return out.push(number(rest, 3, 8) as u8);
    }
    match take(rest, 1) {
        "x" | "X" => out.push(number(rest, 2, 16) as u8),
        letter @ ("u" | "U") => {
            let code = number(rest, if letter == "u" { 4 } else { 8 }, 16);
            out.extend(char::from_u32(code).unwrap().to_string().bytes());
        }
        letter => out.push(
            "abtnvfr"
                .find(letter)
                .map_or(letter.as_bytes()[0], |at| 7 + at as u8),
        ),
    }
}
