//! The kinds of values that settings have, each read from and written as a short text.
//!
//! Every kind is `FromStr` and `Display`, with error messages that say what a right value looks
//! like; [`text`] and [`texts`] carry them through serde. A value may so be written alike in YAML,
//! in a variable and on the command line.

use std::fmt;
use std::net::IpAddr;
use std::ops::Deref;
use std::str::FromStr;
use std::time::Duration;

use seams::Endpoint;
use serde::{Deserialize, Serialize};

/// A span of time such as `100ms`, `5s`, `1h30m` or `7d`. A number without a unit is milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(pub Duration);

impl Span {
    /// A span of whole milliseconds.
    pub const fn from_millis(millis: u64) -> Span {
        Span(Duration::from_millis(millis))
    }
}

/// Units of [`Span`] in milliseconds, largest first.
const TIME_UNITS: [(&str, u64); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
/// Read but never written, so that earlier releases can read the files of this one.
const DAY: (&str, u64) = ("d", 86_400_000);

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Span, String> {
        let wrong = || format!("`{text}` is not a time span such as 100ms, 5s or 1h30m");
        let mut rest = text.trim();
        if rest.is_empty() {
            return Err(wrong());
        }
        if let Ok(millis) = rest.parse() {
            return Ok(Span::from_millis(millis));
        }
        if rest.contains('.') {
            let nanos = api::values::duration::parse(rest).map_err(|_| wrong())?;
            let span = Duration::from_nanos(nanos.try_into().map_err(|_| wrong())?);
            let is_whole = span.subsec_nanos().is_multiple_of(1_000_000);
            return is_whole.then_some(Span(span)).ok_or_else(wrong);
        }
        let mut total: u64 = 0;
        while !rest.is_empty() {
            let digits = rest.find(|c: char| !c.is_ascii_digit()).ok_or_else(wrong)?;
            let (number, tail) = rest.split_at(digits);
            let unit_end = tail
                .find(|c: char| c.is_ascii_digit())
                .unwrap_or(tail.len());
            let (unit, tail) = tail.split_at(unit_end);
            let scale = TIME_UNITS
                .iter()
                .chain([&DAY])
                .find(|(name, _)| *name == unit)
                .ok_or_else(wrong)?
                .1;
            let number: u64 = number.parse().map_err(|_| wrong())?;
            let millis = number.checked_mul(scale).ok_or_else(wrong)?;
            total = total.checked_add(millis).ok_or_else(wrong)?;
            rest = tail;
        }
        Ok(Span::from_millis(total))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let millis = u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX);
        let unit = TIME_UNITS
            .iter()
            .find(|(_, scale)| millis >= *scale && millis.is_multiple_of(*scale));
        match unit {
            Some((name, scale)) => write!(f, "{}{name}", millis / scale),
            None => write!(f, "{millis}ms"),
        }
    }
}

/// An election timeout: `auto`, or a [`Span`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionTimeout {
    /// Derived from the measured round trips between voters.
    Auto,
    /// Independent of the distance.
    Fixed(Span),
}

impl FromStr for ElectionTimeout {
    type Err = String;

    fn from_str(text: &str) -> Result<ElectionTimeout, String> {
        match text.trim() {
            "auto" => Ok(ElectionTimeout::Auto),
            _ => text
                .parse()
                .map(ElectionTimeout::Fixed)
                .map_err(|wrong| format!("{wrong}, nor `auto`")),
        }
    }
}

impl fmt::Display for ElectionTimeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ElectionTimeout::Auto => f.write_str("auto"),
            ElectionTimeout::Fixed(span) => span.fmt(f),
        }
    }
}

/// A number of bytes such as `64MiB` or `1.5GiB`. A number without a unit is bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

/// Units of [`ByteSize`], largest first.
const SIZE_UNITS: [(&str, u64); 9] = [
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("TB", 1_000_000_000_000),
    ("GB", 1_000_000_000),
    ("MB", 1_000_000),
    ("kB", 1_000),
    ("B", 1),
];

impl ByteSize {
    /// A size in MiB.
    pub const fn mib(mib: u64) -> ByteSize {
        ByteSize(mib << 20)
    }
}

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<ByteSize, String> {
        let wrong = || format!("`{text}` is not a size such as 512MiB, 16GiB or a number of bytes");
        let text = text.trim();
        // Kubernetes writes `Mi` for `MiB`, and `M` for `MB`.
        let with_unit = match text.ends_with(['i', 'k', 'M', 'G', 'T']) {
            true => format!("{text}B"),
            false => text.to_owned(),
        };
        let (number, scale) = SIZE_UNITS
            .iter()
            .find_map(|(unit, scale)| Some((with_unit.strip_suffix(unit)?, *scale)))
            .unwrap_or((text, 1));
        let number = number.trim();
        if let Ok(whole) = number.parse::<u64>() {
            return whole.checked_mul(scale).map(ByteSize).ok_or_else(wrong);
        }
        let number: f64 = number.parse().map_err(|_| wrong())?;
        let bytes = number * scale as f64;
        let sensible = bytes.is_finite() && bytes >= 0.0 && bytes < u64::MAX as f64;
        sensible.then_some(ByteSize(bytes as u64)).ok_or_else(wrong)
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let binary = &SIZE_UNITS[..4];
        match binary
            .iter()
            .find(|(_, scale)| self.0 >= *scale && self.0.is_multiple_of(*scale))
        {
            Some((unit, scale)) => write!(f, "{}{unit}", self.0 / scale),
            None => write!(f, "{}", self.0),
        }
    }
}

/// Where a member is reached: `https://HOST:PORT`, or `http://…` for plain text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url(Endpoint);

impl Url {
    /// With TLS. An IPv6 address has no brackets.
    pub fn https(host: &str, port: u16) -> Url {
        Url::loopback(true, port).with_host(host)
    }

    /// Of this machine alone.
    pub fn loopback(secure: bool, port: u16) -> Url {
        let host = "127.0.0.1".into();
        Url(Endpoint { secure, host, port })
    }

    /// The same URL on another host.
    pub fn with_host(&self, host: impl ToString) -> Url {
        let host = host.to_string();
        Url(Endpoint { host, ..self.0 })
    }

    /// The same URL on another port.
    pub fn with_port(&self, port: u16) -> Url {
        Url::loopback(self.secure, port).with_host(&self.host)
    }

    /// The address part of the host, if it is an address.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Whether only this machine can reach it.
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// Whether it stands for all addresses of the machine, so that nobody can connect to it as is.
    pub fn is_wildcard(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_unspecified())
    }

    /// `HOST:PORT`, with brackets around an IPv6 address.
    pub fn authority(&self) -> String {
        self.canonical().authority()
    }

    /// With an IP address in its shortest form, so that all members write a URL alike.
    fn canonical(&self) -> Endpoint {
        self.ip().map_or(self.clone(), |ip| self.with_host(ip)).0
    }
}

impl Deref for Url {
    type Target = Endpoint;

    fn deref(&self) -> &Endpoint {
        &self.0
    }
}

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Url, String> {
        let parsed = text.trim().parse::<Endpoint>();
        parsed.map(Url).map_err(|error| error.to_string())
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.canonical().fmt(f)
    }
}

/// A founding member of a cluster: `NAME=PEER-URL`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialMember {
    /// The member's name.
    pub name: String,
    /// Where its peers reach it.
    pub url: Url,
}

impl FromStr for InitialMember {
    type Err = String;

    fn from_str(text: &str) -> Result<InitialMember, String> {
        let wrong = || format!("`{text}` is not NAME=URL such as master-1=https://10.0.0.1:2380");
        let (name, url) = text.trim().split_once('=').ok_or_else(wrong)?;
        if name.is_empty() {
            return Err(wrong());
        }
        let name = name.to_string();
        let url = url.parse()?;
        Ok(InitialMember { name, url })
    }
}

impl fmt::Display for InitialMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.url)
    }
}

/// A value with few choices, from its lower-case name.
macro_rules! choice {
    ($(#[$doc:meta])* $name:ident { $($(#[$vdoc:meta])* $variant:ident = $text:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $name { $($(#[$vdoc])* $variant),+ }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<$name, String> {
                match text.trim() {
                    $($text => Ok($name::$variant),)+
                    other => Err(format!("`{other}` is none of: {}", [$($text),+].join(", "))),
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $($name::$variant => $text),+ })
            }
        }
    };
}

choice! {
    /// How log lines look.
    LogFormat {
        /// For people.
        Text = "text",
        /// One JSON object a line.
        Json = "json",
    }
}

choice! {
    /// How requests depend on the audit log.
    AuditMode {
        /// They never wait.
        Batch = "batch",
        /// They wait while it is behind.
        Blocking = "blocking",
        /// They fail unless their first event is written.
        BlockingStrict = "blocking-strict",
    }
}

choice! {
    /// The format of the audit log.
    AuditFormat {
        /// An Event per line.
        Json = "json",
        /// Text.
        Legacy = "legacy",
    }
}

choice! {
    /// What becomes of pods that violate the built-in Pod Security level.
    PodSecurity {
        /// They are rejected.
        Enforce = "enforce",
        /// They get a warning.
        Warn = "warn",
        /// Nothing.
        Off = "off",
    }
}

choice! {
    /// How traffic finds the virtual IP.
    VipMode {
        /// One master holds it, and announces it by ARP or NDP.
        Layer2 = "layer2",
        /// Every ready master holds it, for a routing daemon to announce.
        Anycast = "anycast",
        /// Every ready master holds it, and one runs a program that directs it to itself.
        Hook = "hook",
    }
}

choice! {
    /// The built-in ingress controller.
    Ingress {
        /// Neither applied nor deleted: a missing setting is no request to delete.
        Unmanaged = "unmanaged",
        /// Traefik is kept applied.
        Traefik = "traefik",
        /// The objects that `traefik` created are deleted.
        None = "none",
    }
}

choice! {
    /// Which place a cluster runs in.
    CloudProvider {
        /// Bare metal: addresses of load balancers come out of pools.
        Local = "local",
        /// A process that speaks the protocol of providers.
        Grpc = "grpc",
    }
}

choice! {
    /// The transport of pod traffic between nodes.
    PodNetwork {
        /// Encapsulated in VXLAN.
        Vxlan = "vxlan",
        /// Direct routes on a shared layer 2 network.
        Direct = "direct",
        /// Left to another CNI plugin.
        None = "none",
    }
}

choice! {
    /// What `auto-compaction-retention` counts.
    CompactionMode {
        /// Time.
        Periodic = "periodic",
        /// Revisions.
        Revision = "revision",
    }
}

choice! {
    /// What allows one of two sites to take over.
    RegionTakeover {
        /// An operator.
        Manual = "manual",
        /// A conditional write to the bucket of the backups.
        Arbiter = "arbiter",
    }
}

/// A scalar of any kind, as YAML may write a value without quotes.
#[derive(Deserialize)]
#[serde(untagged)]
enum Scalar {
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(String),
}

impl fmt::Display for Scalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scalar::Bool(value) => value.fmt(f),
            Scalar::Unsigned(value) => value.fmt(f),
            Scalar::Signed(value) => value.fmt(f),
            Scalar::Float(value) => value.fmt(f),
            Scalar::Text(value) => value.fmt(f),
        }
    }
}

/// One value, for `#[serde(with = …)]`.
pub mod text {
    use super::{Deserialize, FromStr, Scalar, Serialize, fmt};
    use serde::{Deserializer, Serializer, de::Error};

    /// Reads the value from a scalar.
    pub fn deserialize<'de, D, T>(deserializer: D) -> Result<T, D::Error>
    where
        D: Deserializer<'de>,
        T: FromStr<Err: fmt::Display>,
    {
        let scalar = Scalar::deserialize(deserializer)
            .map_err(|_| D::Error::custom("expected a single value"))?;
        scalar.to_string().parse().map_err(D::Error::custom)
    }

    /// Writes the value as text.
    pub fn serialize<S: Serializer, T: fmt::Display>(v: &T, s: S) -> Result<S::Ok, S::Error> {
        v.to_string().serialize(s)
    }
}

/// A number of threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Threads(
    #[serde(serialize_with = "text::serialize", deserialize_with = "small_number")] pub u8,
);

/// A number of days.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Days(#[serde(serialize_with = "text::serialize", deserialize_with = "days")] pub u64);

/// A number of MiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Mebibytes(
    #[serde(serialize_with = "text::serialize", deserialize_with = "mebibytes")] pub u64,
);

/// As [`text`] for a `u8`, with an error that names the range.
fn small_number<'de, D: serde::Deserializer<'de>>(from: D) -> Result<u8, D::Error> {
    let text: String = text::deserialize(from)?;
    text.parse().map_err(|_| {
        serde::de::Error::custom(format!("`{text}` is not a number from 0 to {}", u8::MAX))
    })
}

/// Reads a number of days, or a [`Span`] of whole days.
fn days<'de, D: serde::Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let millis = |span: Span| span.0.as_millis() as u64;
    count(from, DAY.1, millis, "days, such as 30 or 30d")
}

/// Reads a number of MiB, or a [`ByteSize`] of whole MiB.
fn mebibytes<'de, D: serde::Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    count(
        from,
        1 << 20,
        |size: ByteSize| size.0,
        "MiB, such as 100 or 100MiB",
    )
}

fn count<'de, D: serde::Deserializer<'de>, T: FromStr>(
    from: D,
    unit: u64,
    amount: impl Fn(T) -> u64,
    wanted: &str,
) -> Result<u64, D::Error> {
    let text: String = text::deserialize(from)?;
    let whole = text
        .parse::<T>()
        .ok()
        .map(amount)
        .filter(|amount| *amount > 0 && amount.is_multiple_of(unit));
    let count = text
        .parse::<u64>()
        .ok()
        .or(whole.map(|amount| amount / unit));
    count.ok_or_else(|| {
        serde::de::Error::custom(format!("`{text}` is not a whole number of {wanted}"))
    })
}

/// Several values, for `#[serde(with = …)]`: a sequence, or one text with commas between them.
pub mod texts {
    use super::{Deserialize, FromStr, Scalar, Serialize, fmt};
    use serde::{Deserializer, Serializer, de::Error};

    #[derive(Deserialize)]
    #[serde(untagged)]
    enum OneOrMany {
        Many(Vec<Scalar>),
        One(Scalar),
    }

    /// Reads the values; empty pieces are skipped.
    pub fn deserialize<'de, D, T>(deserializer: D) -> Result<Vec<T>, D::Error>
    where
        D: Deserializer<'de>,
        T: FromStr<Err: fmt::Display>,
    {
        let given = OneOrMany::deserialize(deserializer)
            .map_err(|_| D::Error::custom("expected a list of values"))?;
        let texts: Vec<String> = match given {
            OneOrMany::Many(all) => all.iter().map(Scalar::to_string).collect(),
            OneOrMany::One(one) => vec![one.to_string()],
        };
        let pieces = texts.iter().flat_map(|text| text.split(','));
        let pieces = pieces.map(str::trim).filter(|piece| !piece.is_empty());
        pieces
            .map(|piece| piece.parse().map_err(D::Error::custom))
            .collect()
    }

    /// Writes the values as a sequence of texts.
    pub fn serialize<S: Serializer, T: fmt::Display>(v: &[T], s: S) -> Result<S::Ok, S::Error> {
        v.iter().map(T::to_string).collect::<Vec<_>>().serialize(s)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// etcd's clients read the URLs that members publish, and `api::url` is compared with their parser.
    #[test]
    fn a_member_url_names_the_same_host_as_in_go() {
        use seams::Rng as _;
        let rng = seams::SeededRng::new(1);
        let pieces = Vec::from_iter("a B.b _ 1.2.3.4 [::1] [ ] : :1 :80 + @ / ? # %41".split(' '));
        let mut accepted = 0;
        for _ in 0..20_000 {
            let piece = |_| pieces[rng.below(pieces.len() as u64) as usize];
            let rest: String = (0..rng.below(6)).map(piece).collect();
            let text = format!("https://{rest}");
            let Ok(ours) = text.parse::<Url>() else {
                continue;
            };
            let theirs = api::url::Url::parse(&text.replace("[1.2.3.4]", "1.2.3.4")).unwrap();
            let (host, port) = theirs.host_and_port();
            assert_eq!((host, port.parse()), (&*ours.host, Ok(ours.port)), "{text}");
            accepted += 1;
        }
        assert!(accepted > 100, "{accepted}");
    }

    #[test]
    fn spans_read_and_write() {
        for (text, millis, written) in [
            ("100ms", 100, "100ms"),
            ("100", 100, "100ms"),
            ("5s", 5_000, "5s"),
            ("1h30m", 5_400_000, "90m"),
            ("1m500ms", 60_500, "60500ms"),
            ("1d12h", 129_600_000, "36h"),
            ("0", 0, "0ms"),
        ] {
            let span: Span = text.parse().unwrap();
            assert_eq!(span, Span::from_millis(millis), "{text}");
            assert_eq!(span.to_string(), written);
            assert_eq!(written.parse::<Span>().unwrap(), span);
        }
        assert_eq!("1.5s".parse(), Ok(Span::from_millis(1_500)));
        for text in [
            "",
            "s",
            "5 s",
            "-5s",
            "5w",
            "1.5",
            "-1.5s",
            "1.5ms",
            "99999999999999999999h",
        ] {
            assert!(text.parse::<Span>().is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_read_and_write() {
        for (text, bytes, written) in [
            ("16GiB", 16 << 30, "16GiB"),
            ("1.5MiB", 1_572_864, "1536KiB"),
            ("4G", 4_000_000_000, "3906250KiB"),
            ("0.5k", 500, "500"),
            ("2147483648", 2 << 30, "2GiB"),
            ("10kB", 10_000, "10000"),
            ("64 MiB", 64 << 20, "64MiB"),
            ("10Mi", 10 << 20, "10MiB"),
            ("0", 0, "0"),
        ] {
            let size: ByteSize = text.parse().unwrap();
            assert_eq!(size, ByteSize(bytes), "{text}");
            assert_eq!(size.to_string(), written);
            assert_eq!(written.parse::<ByteSize>().unwrap(), size);
        }
        for text in ["", "GiB", "-1", "16 gigs", "NaN", "99999999TiB"] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
        }
    }

    #[test]
    fn urls_read_and_write() {
        for text in [
            "https://10.0.0.1:2379",
            "http://localhost:80",
            "https://[::1]:2380",
            "https://a-b.example:1",
        ] {
            assert_eq!(text.parse::<Url>().unwrap().to_string(), text);
        }
        assert_eq!(
            "https://a:1/".parse::<Url>().unwrap().to_string(),
            "https://a:1"
        );
        assert_eq!(Url::https("0:0::A", 1).to_string(), "https://[::a]:1");
        assert!("https://[::]:1".parse::<Url>().unwrap().is_wildcard());
        assert!("https://127.0.0.9:1".parse::<Url>().unwrap().is_loopback());
        for text in [
            "",
            "10.0.0.1:2379",
            "ftp://a:1",
            "https://a",
            "https://:1",
            "https://a:99999",
            "https://::1:80",
            "https://[a]:1",
            "https://a:1/x",
            "https://u@h:1",
        ] {
            assert!(text.parse::<Url>().is_err(), "{text}");
        }
    }

    #[test]
    fn members_and_choices_read_and_write() {
        let member: InitialMember = "m1=https://10.0.0.1:2380".parse().unwrap();
        assert_eq!(member.to_string(), "m1=https://10.0.0.1:2380");
        assert!("https://10.0.0.1:2380".parse::<InitialMember>().is_err());
        assert!("=https://10.0.0.1:2380".parse::<InitialMember>().is_err());
        assert_eq!("json".parse(), Ok(LogFormat::Json));
        let wrong = "xml".parse::<LogFormat>().unwrap_err();
        assert_eq!(wrong, "`xml` is none of: text, json");
    }
}
