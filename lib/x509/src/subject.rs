//! Distinguished names: reading them, writing them from what was read, and the Kubernetes user that one names.

use crate::der::{self, INTEGER, OBJECT_IDENTIFIER, SEQUENCE, SET, UTF8_STRING};
use crate::reader::{Element, Reader};
use crate::{Ambiguity, Error};

/// The tag of a certificate's version: `[0]`, constructed. Version 1 has none.
const VERSION: u8 = 0xa0;
const NUMERIC_STRING: u8 = 0x12;
const PRINTABLE_STRING: u8 = 0x13;
const T61_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
const BMP_STRING: u8 = 0x1e;

/// An attribute type, as the content of its object identifier.
type Kind = &'static [u8];

const COMMON_NAME: Kind = &[0x55, 4, 3];
const SERIAL_NUMBER: Kind = &[0x55, 4, 5];
const COUNTRY: Kind = &[0x55, 4, 6];
const LOCALITY: Kind = &[0x55, 4, 7];
const PROVINCE: Kind = &[0x55, 4, 8];
const STREET: Kind = &[0x55, 4, 9];
const ORGANIZATION: Kind = &[0x55, 4, 10];
const UNIT: Kind = &[0x55, 4, 11];
const POSTAL_CODE: Kind = &[0x55, 4, 17];
/// 1.3.6.1.4.1.57683.2, Kubernetes' attribute for a user's UID.
const UID: Kind = &[0x2b, 6, 1, 4, 1, 0x83, 0xc2, 0x53, 2];

/// The attributes of which upstream's signer copies all values, in its order.
const COPIED_LISTS: [Kind; 7] = [
    COUNTRY,
    PROVINCE,
    LOCALITY,
    STREET,
    POSTAL_CODE,
    ORGANIZATION,
    UNIT,
];
/// Those of which it copies the last value.
const COPIED_VALUES: [Kind; 2] = [COMMON_NAME, SERIAL_NUMBER];

const MASTERS: &str = "system:masters";

/// The subject of a certificate or a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subject {
    attributes: Vec<Attribute>,
}

/// The Kubernetes user of a client certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// The common name; never empty.
    pub name: String,
    /// The UID attribute, if there is one; never empty.
    pub uid: Option<String>,
    /// The organizations.
    pub groups: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Attribute {
    kind: Vec<u8>,
    value: String,
    /// A T61String or BMPString, which many readers skip or decode differently.
    is_legacy: bool,
}

impl Subject {
    /// The subject of a user in some groups.
    pub fn new(common_name: &str, organizations: &[String]) -> Self {
        let attribute = |kind: Kind, value: &str| Attribute {
            kind: kind.to_vec(),
            value: value.to_owned(),
            is_legacy: false,
        };
        let groups = organizations.iter();
        let groups = groups.map(|group| attribute(ORGANIZATION, group));
        let attributes = groups.chain([attribute(COMMON_NAME, common_name)]);
        Self {
            attributes: attributes.collect(),
        }
    }

    /// The subject of a certificate in DER, which the caller has verified.
    ///
    /// # Errors
    /// If any part of the subject cannot be read.
    pub fn of_certificate(certificate: &[u8]) -> Result<Self, Error> {
        let mut fields = Reader::whole(certificate, SEQUENCE, "certificate")?.enter(SEQUENCE)?;
        if fields.next_tag() == Some(VERSION) {
            fields.any()?;
        }
        // The serial number, the signature algorithm, the issuer and the validity.
        for tag in [INTEGER, SEQUENCE, SEQUENCE, SEQUENCE] {
            fields.element(tag)?;
        }
        Self::parse(fields.element(SEQUENCE)?.raw)
    }

    pub(crate) fn parse(name: &[u8]) -> Result<Self, Error> {
        let mut sets = Reader::whole(name, SEQUENCE, "subject")?;
        let mut attributes = Vec::new();
        while !sets.is_empty() {
            let mut set = sets.enter(SET)?;
            // An empty set is an error: Go reads past one, but release 0.2.0 signed what follows it unseen.
            attributes.push(Attribute::parse(set.enter(SEQUENCE)?)?);
            while !set.is_empty() {
                attributes.push(Attribute::parse(set.enter(SEQUENCE)?)?);
            }
        }
        Ok(Self { attributes })
    }

    /// The common name, or an empty string. Of several, Go takes the last.
    pub fn common_name(&self) -> &str {
        self.values(COMMON_NAME).last().unwrap_or_default()
    }

    /// The organizations, in the subject's order.
    pub fn organizations(&self) -> Vec<&str> {
        self.values(ORGANIZATION).collect()
    }

    /// The Kubernetes user; `None` without a common name.
    ///
    /// # Errors
    /// If the UID is empty or repeated, or `system:masters` has a legacy string type. No tool encodes it so, but release
    /// 0.2.0 overlooked it in requests and signed them.
    pub fn user(&self) -> Result<Option<User>, Error> {
        if self.common_name().is_empty() {
            return Ok(None);
        }
        let mut groups = self.of_kind(ORGANIZATION);
        if groups.any(|group| group.is_legacy && group.value == MASTERS) {
            return Err(Error::HiddenMasters);
        }
        let mut uids: Vec<String> = self.values(UID).map(String::from).collect();
        let uid = match uids.as_slice() {
            [uid] if uid.is_empty() => return Err(Error::EmptyUid),
            [] | [_] => uids.pop(),
            _ => return Err(Error::SeveralUids(uids)),
        };
        Ok(Some(User {
            name: self.common_name().to_owned(),
            uid,
            groups: self.values(ORGANIZATION).map(String::from).collect(),
        }))
    }

    /// Why another reader might see another user in this subject.
    pub fn ambiguity(&self) -> Option<Ambiguity> {
        let identity = || self.of_kind(COMMON_NAME).chain(self.of_kind(ORGANIZATION));
        if self.of_kind(COMMON_NAME).count() > 1 {
            Some(Ambiguity::SeveralCommonNames)
        } else if identity().any(|attribute| attribute.is_legacy) {
            Some(Ambiguity::LegacyString)
        } else if identity().any(|attribute| attribute.value.contains(char::is_control)) {
            Some(Ambiguity::ControlCharacter)
        } else {
            None
        }
    }

    /// The DER for a new certificate, built from the values that were read. As upstream's signer does, it keeps one
    /// common name and drops unknown attributes, so a request cannot choose its UID.
    pub fn to_der(&self) -> Vec<u8> {
        let lists = COPIED_LISTS.iter().flat_map(|kind| self.of_kind(kind));
        let values = COPIED_VALUES
            .iter()
            .filter_map(|kind| self.of_kind(kind).last())
            .filter(|attribute| !attribute.value.is_empty());
        der::sequence(lists.chain(values).map(Attribute::to_der))
    }

    fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Attribute> {
        let attributes = self.attributes.iter();
        attributes.filter(move |attribute| attribute.kind == kind)
    }

    fn values(&self, kind: Kind) -> impl Iterator<Item = &str> {
        self.of_kind(kind).map(|attribute| attribute.value.as_str())
    }
}

impl Attribute {
    fn parse(mut fields: Reader<'_>) -> Result<Self, Error> {
        let kind = fields.object_identifier()?.to_vec();
        let value = fields.any()?;
        fields.finish()?;
        Ok(Self {
            kind,
            value: decode(&value)?,
            is_legacy: matches!(value.tag, T61_STRING | BMP_STRING),
        })
    }

    fn to_der(&self) -> Vec<u8> {
        let tag = match self.value.bytes().all(is_printable) {
            true => PRINTABLE_STRING,
            false => UTF8_STRING,
        };
        let kind = der::value(OBJECT_IDENTIFIER, &self.kind);
        let value = der::value(tag, self.value.as_bytes());
        der::value(SET, &der::sequence([kind, value]))
    }
}

fn decode(string: &Element<'_>) -> Result<String, Error> {
    let bytes = string.content;
    let latin1 = |name: &'static str, is_allowed: fn(u8) -> bool| {
        let characters = bytes.iter().copied();
        match characters.clone().all(is_allowed) {
            true => Ok(characters.map(char::from).collect()),
            false => Err(Error::String(name)),
        }
    };
    match string.tag {
        UTF8_STRING => String::from_utf8(bytes.to_vec()).map_err(|_| Error::String("UTF-8 string")),
        // Go also accepts these two, which many certificates have.
        PRINTABLE_STRING => latin1("PrintableString", |byte| {
            is_printable(byte) || b"*&".contains(&byte)
        }),
        NUMERIC_STRING => latin1("NumericString", |byte| {
            byte.is_ascii_digit() || byte == b' '
        }),
        IA5_STRING => latin1("IA5String", |byte| byte.is_ascii()),
        T61_STRING => latin1("T61String", |_| true),
        BMP_STRING => decode_bmp(bytes).ok_or(Error::String("BMPString")),
        other => Err(Error::StringType(other)),
    }
}

/// UCS-2 with an optional terminator, and without surrogates and noncharacters.
fn decode_bmp(bytes: &[u8]) -> Option<String> {
    let (units, []) = bytes.as_chunks::<2>() else {
        return None;
    };
    let units = units.strip_suffix(&[[0, 0]]).unwrap_or(units);
    let character = |unit: &[u8; 2]| match u16::from_be_bytes(*unit) {
        0xfdd0..=0xfdef | 0xfffe.. => None,
        unit => char::from_u32(unit.into()),
    };
    units.iter().map(character).collect()
}

fn is_printable(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b" '()+,-./:=?".contains(&byte)
}
