//! A strict DER cursor. General ASN.1 libraries accept BER lengths, ignore a tag's class, or stop silently at an element
//! that they cannot read; each of these lets two readers see different names.

use crate::Error;
use crate::der::OBJECT_IDENTIFIER;

/// The low bits of a tag whose number continues in further bytes.
const LONG_TAG: u8 = 0x1f;

/// One element.
pub(crate) struct Element<'a> {
    pub(crate) tag: u8,
    pub(crate) content: &'a [u8],
    /// With tag and length.
    pub(crate) raw: &'a [u8],
}

/// Reads consecutive elements.
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    /// The name of the structure, for errors.
    part: &'static str,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8], part: &'static str) -> Self {
        Self { rest: bytes, part }
    }

    /// A reader of the content of the one element that `bytes` consist of.
    pub(crate) fn whole(bytes: &'a [u8], tag: u8, part: &'static str) -> Result<Self, Error> {
        let mut outer = Self::new(bytes, part);
        let inner = outer.enter(tag)?;
        outer.finish()?;
        Ok(inner)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn next_tag(&self) -> Option<u8> {
        self.rest.first().copied()
    }

    pub(crate) fn any(&mut self) -> Result<Element<'a>, Error> {
        let element = first_element(self.rest).ok_or(Error::Structure(self.part))?;
        self.rest = &self.rest[element.raw.len()..];
        Ok(element)
    }

    pub(crate) fn element(&mut self, tag: u8) -> Result<Element<'a>, Error> {
        let element = self.any()?;
        match element.tag == tag {
            true => Ok(element),
            false => Err(Error::Structure(self.part)),
        }
    }

    /// A reader of the next element's content.
    pub(crate) fn enter(&mut self, tag: u8) -> Result<Self, Error> {
        Ok(Self::new(self.element(tag)?.content, self.part))
    }

    /// The content of an object identifier. It is minimal, so equal identifiers have equal bytes.
    pub(crate) fn object_identifier(&mut self) -> Result<&'a [u8], Error> {
        let content = self.element(OBJECT_IDENTIFIER)?.content;
        let mut components = content.split_inclusive(|byte| byte & 0x80 == 0);
        match !content.is_empty() && components.all(is_component) {
            true => Ok(content),
            false => Err(Error::Structure(self.part)),
        }
    }

    /// Requires that everything was read.
    pub(crate) fn finish(self) -> Result<(), Error> {
        match self.is_empty() {
            true => Ok(()),
            false => Err(Error::TrailingData(self.part)),
        }
    }
}

fn first_element(bytes: &[u8]) -> Option<Element<'_>> {
    let (&[tag, first], rest) = bytes.split_first_chunk()?;
    if tag & LONG_TAG == LONG_TAG {
        return None;
    }
    let (length, digits) = match first {
        0..=0x7f => (usize::from(first), 0),
        0x81..=0x84 => {
            let digits = rest.get(..usize::from(first & 0x7f))?;
            let append = |length: usize, digit: &u8| length << 8 | usize::from(*digit);
            let length = digits.iter().fold(0, append);
            let is_minimal = digits[0] != 0 && length > 0x7f;
            is_minimal.then_some((length, digits.len()))?
        }
        _ => return None,
    };
    let content = rest[digits..].get(..length)?;
    let raw = &bytes[..2 + digits + length];
    Some(Element { tag, content, raw })
}

/// Whether base-128 digits are complete, minimal and within Go's limit of 31 bits.
fn is_component(digits: &[u8]) -> bool {
    match digits {
        [] | [0x80, ..] | [.., 0x80..=0xff] => false,
        [first, _, _, _, _] => *first < 0x88,
        _ => digits.len() < 5,
    }
}
