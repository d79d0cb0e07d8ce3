//! The reasons for rejecting a certificate or a request. Texts are upstream's where it has one.

/// Why a certificate or a request is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text has no request, or another block comes first.
    #[error("PEM block type must be CERTIFICATE REQUEST")]
    NoRequest,
    /// PEM readers differ in which malformed blocks they skip.
    #[error("the first PEM block is malformed")]
    MalformedFirstBlock,
    /// The named part is not the DER that it should be.
    #[error("asn1: structure error: malformed {0}")]
    Structure(&'static str),
    /// The named part is followed by more bytes.
    #[error("asn1: syntax error: trailing data in {0}")]
    TrailingData(&'static str),
    /// An attribute's value has this tag, which is no string type that Go reads.
    #[error("x509: invalid RDNSequence: invalid attribute value: unsupported string type: {0}")]
    StringType(u8),
    /// An attribute's value has characters that the named string type lacks.
    #[error("x509: invalid RDNSequence: invalid attribute value: invalid {0}")]
    String(&'static str),
    /// An extension is requested twice.
    #[error("x509: certificate request contains duplicate requested extensions")]
    DuplicateExtension,
    /// An alternative name of the named kind is not ASCII.
    #[error("x509: SAN {0} is malformed")]
    AlternativeName(&'static str),
    /// An IP address has this many bytes.
    #[error("x509: cannot parse IP address of length {0}")]
    AddressLength(usize),
    /// The UID attribute is empty.
    #[error("UID cannot be an empty string")]
    EmptyUid,
    /// The UID attribute is repeated, with these values.
    #[error("expected 1 UID, but found multiple: [{}]", .0.join(" "))]
    SeveralUids(Vec<String>),
    /// See [`crate::Subject::user`].
    #[error("the group system:masters must not be a T61String or BMPString")]
    HiddenMasters,
}
