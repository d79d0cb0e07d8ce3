//! Tables of custom resources: the name, then the `additionalPrinterColumns` of a version.

use std::sync::Arc;

use api::at::At;
use api::doc::{Kind, Node};
use api::jsonpath::JsonPath;
use api::values::time::{self, Moment, Precision};

use super::view::seconds_between;
use super::{Cell, Heading, about, human_duration};

/// The printer columns of one version.
#[derive(Clone)]
pub struct Columns(Arc<[Column]>);

struct Column {
    name: String,
    kind: String,
    format: String,
    description: String,
    priority: i64,
    path: JsonPath,
}

impl Columns {
    /// The columns of an `additionalPrinterColumns` list; the age if it is empty. As upstream does, it stops at a
    /// path that does not parse.
    pub fn of(list: At<'_>) -> Self {
        if list.is_empty() {
            return Self(Column::age().into_iter().collect());
        }
        Self(list.items().map_while(Column::of).collect())
    }

    pub(super) fn headings(&self) -> Vec<Heading<'_>> {
        let name = Heading {
            name: "Name",
            kind: "string",
            format: "name",
            description: about::column("", "Name"),
            priority: 0,
        };
        let others = self.0.iter().map(Column::heading);
        std::iter::once(name).chain(others).collect()
    }

    pub(super) fn cells(&self, object: Node<'_>, now: Moment) -> Vec<Cell> {
        let name = Cell::from(object.text(&["metadata", "name"]));
        let others = self.0.iter().map(|column| column.cell(object, now));
        std::iter::once(name).chain(others).collect()
    }
}

impl Column {
    fn of(column: At<'_>) -> Option<Self> {
        let path = column.get("jsonPath").str();
        let text = |key| column.get(key).str().to_string();
        Some(Self {
            name: text("name"),
            kind: text("type"),
            format: text("format"),
            description: match column.get("description").str() {
                "" => format!("Custom resource definition column (in JSONPath format): {path}"),
                description => description.to_string(),
            },
            priority: column.get("priority").int(),
            path: JsonPath::parse(path).ok()?,
        })
    }

    fn age() -> Option<Self> {
        Some(Self {
            name: "Age".to_string(),
            kind: "date".to_string(),
            format: String::new(),
            description: about::column("", "Created At").to_string(),
            priority: 0,
            path: JsonPath::parse(".metadata.creationTimestamp").ok()?,
        })
    }

    fn heading(&self) -> Heading<'_> {
        Heading {
            name: &self.name,
            kind: &self.kind,
            format: &self.format,
            description: &self.description,
            priority: self.priority,
        }
    }

    /// A value of another type than the column's is `null`, but anything can be shown as a string.
    fn cell(&self, object: Node<'_>, now: Moment) -> Cell {
        let value = self.path.first(object).filter(|value| !value.is_null());
        let is_number = |value: &Node<'_>| matches!(value.kind(), Kind::Int | Kind::Number);
        let cell = value.and_then(|value| match &*self.kind {
            "string" => Some(
                value
                    .as_str()
                    .map_or_else(|| value.to_string().into(), Cell::from),
            ),
            "integer" => {
                let truncated = || value.as_f64().map(|number| number as i64);
                value.as_i64().or_else(truncated).map(Cell::Int)
            }
            "number" => is_number(&value).then(|| Cell::Json(value.to_string())),
            "boolean" => value.as_bool().map(Cell::Bool),
            "date" => value.as_str().map(|text| age(text, now).into()),
            _ => None,
        });
        cell.unwrap_or_else(|| Cell::Json("null".to_string()))
    }
}

fn age(text: &str, now: Moment) -> String {
    match time::parse(text, Precision::Seconds) {
        _ if text.is_empty() => "<unknown>".to_string(),
        Ok(then) if then == time::UNSET => "<unknown>".to_string(),
        Ok(then) => human_duration(seconds_between(then, now)),
        Err(_) => "<invalid>".to_string(),
    }
}
