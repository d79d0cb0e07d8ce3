//! Server-side printing: objects as rows for people (`;as=Table`).
//!
//! What stands in a row is computed from the storage version, whatever version was asked for. The
//! headings are rows of [`api::resources`], described in the words of the field that they show.

mod about;
mod apps;
mod autoscaling;
mod cluster;
mod custom;
mod network;
mod pod;
mod row_writer;
mod storage;
#[cfg(test)]
mod tests;
mod view;

use api::codec::json;
use api::doc::Node;
use api::minor::{Minor, Minors};
use api::resources::{self, Column};
use api::values::time::Moment;

pub use custom::Columns;
pub use row_writer::{Layout, RowWriter};
pub use view::{Cell, human_duration};
use view::{Col, View};

/// A printer: the group and kind, and what stands in its columns.
type Printer = (&'static str, &'static str, &'static [Col]);

const PRINTERS: [&[Printer]; 6] = [
    pod::PRINTERS,
    apps::PRINTERS,
    autoscaling::PRINTERS,
    cluster::PRINTERS,
    network::PRINTERS,
    storage::PRINTERS,
];

/// What every kind has that has no columns of its own.
const PLAIN_COLUMNS: &[Column] = &[
    Column {
        name: "Name",
        kind: "string",
        format: "name",
        priority: 0,
        minors: Minors::ALL,
    },
    Column {
        name: "Created At",
        kind: "date",
        format: "",
        priority: 0,
        minors: Minors::ALL,
    },
];
const PLAIN_CELLS: &[Col] = &[Col::Name, Col::Of(|view| view.created())];

/// What a row carries of its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Include<'a> {
    /// Nothing.
    None,
    /// Its metadata.
    Metadata,
    /// All of it: JSON in the version that was asked for.
    Object(&'a [u8]),
}

/// The metadata of lists.
#[derive(Debug, Clone, Copy, Default)]
pub struct ListMeta<'a> {
    /// The list's resourceVersion; a single object's own.
    pub resource_version: &'a str,
    /// Where the next page starts; empty on the last one.
    pub continue_token: &'a str,
    /// How many objects follow, where that is known.
    pub remaining: Option<i64>,
}

/// Prints the objects of one kind.
#[derive(Clone, Copy)]
pub struct Table {
    /// The name of the kind; empty without columns of its own.
    name: &'static str,
    columns: &'static [Column],
    cells: &'static [Col],
    kind: Kind,
    minor: Minor,
}

/// What tells tables apart besides their columns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Without columns of its own.
    Plain,
    /// Rows say when nothing more happens to the pod.
    Pods,
    /// Lists are shown in the order in which they match.
    FlowSchemas,
    Other,
}

impl Table {
    /// The table of a built-in kind. Kinds without columns of their own have name and age.
    pub fn of(group: &str, version: &str, kind: &str) -> Self {
        let plain = Self {
            name: "",
            columns: PLAIN_COLUMNS,
            cells: PLAIN_CELLS,
            kind: Kind::Plain,
            minor: Minor::NEWEST,
        };
        let columns = columns(group, version, kind);
        let printer = PRINTERS
            .iter()
            .flat_map(|some| some.iter())
            .find(|known| known.0 == group && known.1 == kind);
        match (columns, printer) {
            (Some(columns), Some((group, kind, cells))) => Self {
                name: kind,
                columns,
                cells,
                kind: match (*group, *kind) {
                    ("", "Pod") => Kind::Pods,
                    ("flowcontrol.apiserver.k8s.io", "FlowSchema") => Kind::FlowSchemas,
                    _ => Kind::Other,
                },
                ..plain
            },
            _ => plain,
        }
    }

    /// The same with the columns of a minor, rather than those of the newest.
    #[must_use]
    pub fn at(self, minor: Minor) -> Self {
        Self { minor, ..self }
    }

    /// The headings.
    pub fn columns(&self) -> Vec<&'static Column> {
        let all = self.columns.iter();
        all.filter(|column| column.minors.contains(self.minor))
            .collect()
    }

    /// What stands in an object's row. The object is in its storage version.
    pub fn cells(&self, object: Node<'_>, now: Moment) -> Vec<Cell> {
        let mut cells = View { object, now }.cells(self.cells);
        let mut columns = self.columns.iter();
        cells.retain(|_| {
            columns
                .next()
                .is_none_or(|column| column.minors.contains(self.minor))
        });
        cells
    }

    fn headings(&self) -> Vec<Heading<'static>> {
        let described = |column: &Column| Heading {
            name: column.name,
            kind: column.kind,
            format: column.format,
            description: about::column(self.name, column.name),
            priority: column.priority.into(),
        };
        self.columns().into_iter().map(described).collect()
    }
}

/// The headings of a kind that is a resource, or that a subresource answers with.
fn columns(group: &str, version: &str, kind: &str) -> Option<&'static [Column]> {
    let group_version = resources::group_version(group, version);
    let own = resources::resources().iter().find(|known| {
        known.kind == kind
            && known.group == group
            && known.version == version
            && !known.columns.is_empty()
    });
    own.map(|known| known.columns)
        .or_else(|| resources::subresource_columns(&group_version, kind))
}

/// The definition of a column.
struct Heading<'a> {
    name: &'a str,
    kind: &'a str,
    format: &'a str,
    description: &'a str,
    priority: i64,
}

/// Appends a table up to its rows, with columns and their descriptions.
fn write_head(
    meta: &ListMeta<'_>,
    meta_version: &str,
    columns: Option<Vec<Heading<'_>>>,
    out: &mut Vec<u8>,
) {
    write_type("Table", meta_version, out);
    write_list_meta(meta, out);
    out.extend_from_slice(b",\"columnDefinitions\":");
    match columns {
        None => out.extend_from_slice(b"null"),
        Some(columns) => {
            out.push(b'[');
            for (at, column) in columns.iter().enumerate() {
                if at > 0 {
                    out.push(b',');
                }
                write_column(column, out);
            }
            out.push(b']');
        }
    }
    out.extend_from_slice(b",\"rows\":");
}

fn write_column(column: &Heading<'_>, out: &mut Vec<u8>) {
    for (name, text) in [
        ("{\"name\":", column.name),
        (",\"type\":", column.kind),
        (",\"format\":", column.format),
        (",\"description\":", column.description),
    ] {
        out.extend_from_slice(name.as_bytes());
        json::write_string(text, out);
    }
    out.extend_from_slice(format!(",\"priority\":{}}}", column.priority).as_bytes());
}

/// Appends a row. `completed` is why nothing more happens to the object, with a message.
fn write_row(
    cells: &[Cell],
    completed: Option<(&str, &str)>,
    out: &mut Vec<u8>,
    object: impl FnOnce(&mut Vec<u8>),
) {
    out.extend_from_slice(b"{\"cells\":[");
    for (at, cell) in cells.iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        match cell {
            Cell::Text(text) => json::write_string(text, out),
            Cell::Json(json) => out.extend_from_slice(json.as_bytes()),
            Cell::Int(number) => out.extend_from_slice(number.to_string().as_bytes()),
            Cell::Bool(value) => out.extend_from_slice(value.to_string().as_bytes()),
        }
    }
    out.push(b']');
    if let Some((reason, message)) = completed {
        out.extend_from_slice(
            b",\"conditions\":[{\"type\":\"Completed\",\"status\":\"True\",\"reason\":",
        );
        json::write_string(reason, out);
        out.extend_from_slice(b",\"message\":");
        json::write_string(message, out);
        out.extend_from_slice(b"}]");
    }
    out.extend_from_slice(b",\"object\":");
    object(out);
    out.push(b'}');
}

/// Why a pod in this phase is done.
fn completed(phase: &str) -> Option<(&str, &'static str)> {
    match phase {
        "Succeeded" => Some((phase, "The pod has completed successfully.")),
        "Failed" => Some((phase, "The pod failed.")),
        _ => None,
    }
}

/// Appends what a row carries of its object.
fn write_included(object: Node<'_>, include: Include<'_>, meta_version: &str, out: &mut Vec<u8>) {
    match include {
        Include::None => out.extend_from_slice(b"null"),
        Include::Metadata => write_partial(object, meta_version, out),
        Include::Object(bytes) => out.extend_from_slice(bytes),
    }
}

/// Appends an object reduced to its metadata.
fn write_partial(object: Node<'_>, meta_version: &str, out: &mut Vec<u8>) {
    write_type("PartialObjectMetadata", meta_version, out);
    out.extend_from_slice(b",\"metadata\":");
    match object.get("metadata") {
        Some(metadata) => json::write(metadata, out),
        None => out.extend_from_slice(b"{}"),
    }
    out.push(b'}');
}

fn write_type(kind: &str, meta_version: &str, out: &mut Vec<u8>) {
    let text = format!("{{\"kind\":\"{kind}\",\"apiVersion\":\"meta.k8s.io/{meta_version}\"");
    out.extend_from_slice(text.as_bytes());
}

fn write_list_meta(meta: &ListMeta<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(b",\"metadata\":{");
    let start = out.len();
    let mut field = |name: &str, write: &dyn Fn(&mut Vec<u8>)| {
        if out.len() > start {
            out.push(b',');
        }
        out.extend_from_slice(format!("\"{name}\":").as_bytes());
        write(out);
    };
    if !meta.resource_version.is_empty() {
        field("resourceVersion", &|out| {
            json::write_string(meta.resource_version, out);
        });
    }
    if !meta.continue_token.is_empty() {
        field("continue", &|out| {
            json::write_string(meta.continue_token, out)
        });
    }
    if let Some(remaining) = meta.remaining {
        field("remainingItemCount", &|out| {
            out.extend_from_slice(remaining.to_string().as_bytes());
        });
    }
    out.push(b'}');
}
