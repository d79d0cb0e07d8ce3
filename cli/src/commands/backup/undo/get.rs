//! `trireme backup get`: prints objects of a backup as `kubectl get` would have.

use std::time::SystemTime;

use anyhow::{Context, Result, anyhow, bail, ensure};
use api::codec::json;
use api::doc::Doc;
use api::selector::LabelSelector;
use apiserver_protocol::table::{Cell, Table};
use backups::undo::{DEFINITION, Id, Kind, Kinds, advice};
use client::dynamic::text;
use serde_json::Value;

use super::Stderr;
use super::source::Reader;
use crate::base::output::{chain, complain, escaped, escaped_yaml, print_data, table};
use crate::cli::{GetArguments, ObjectFormat};
use crate::commands::backup::input::Selection;

/// Runs the command. Objects that are missing or unreadable make it fail after the others are printed.
pub(crate) async fn run(arguments: &GetArguments) -> Result<()> {
    let requests = requests(&arguments.words)?;
    let has_names = requests.iter().any(|(_, name)| name.is_some());
    ensure!(
        !has_names || arguments.selector.is_none(),
        "pass either names or a selector"
    );
    let selector = LabelSelector::parse(arguments.selector.as_deref().unwrap_or_default());
    let selector = selector.map_err(|why| anyhow!("invalid selector: {why}"))?;
    let reader = Reader {
        selection: Selection {
            path: arguments.from.as_deref(),
            at: arguments.at,
            allows_unauthenticated: arguments.allow_unauthenticated,
            dir: &arguments.dir,
            s3: &arguments.s3,
        },
        secret_file: arguments.secret_file.as_deref(),
        encryption_file: arguments.encryption_provider_config.as_deref(),
    };
    let backup = reader.read(key_filter(&requests)?).await?;
    let (snapshot, mut queries) = (&backup.snapshot, Vec::new());
    for (word, name) in requests {
        for kind in snapshot.kinds.expand(word)? {
            let key = match (name, arguments.all_namespaces && kind.resource.namespaced) {
                (Some(_), true) => bail!("an object cannot be read by name across all namespaces"),
                (None, true) => kind.prefix.clone(),
                (name, false) => kind.key(&arguments.namespace, name.unwrap_or_default()),
            };
            queries.push((kind, name, key));
        }
    }
    let mut printer = Printer {
        arguments,
        time: backup.time.map_or_else(SystemTime::now, Into::into),
        is_list: !has_names || queries.len() > 1,
        has_many_kinds: queries
            .iter()
            .any(|query| query.0.name != queries[0].0.name),
        count: 0,
        tables: Vec::new(),
    };
    let mut errors = Vec::new();
    for (kind, name, key) in &queries {
        if let Some(name) = name.filter(|_| !snapshot.has(key)) {
            let mut error = format!("{} was not found", Id::new(&kind.name, name));
            if kind.resource.namespaced {
                error += &format!(" in namespace {}", arguments.namespace);
            }
            error += &format!(" at {}", backup.point);
            // Each search reads the whole archive.
            if errors.is_empty() {
                error += &advice(&backup, kind, key, &Stderr).await;
            }
            errors.push(error);
        }
        for key in snapshot
            .keys(key)
            .filter(|found| name.is_none() || found == key)
        {
            match snapshot.get(kind, key).await {
                Ok(object)
                    if selector
                        .matches_by(|label| object["metadata"]["labels"][label].as_str()) =>
                {
                    printer.print(kind, object)?;
                }
                Ok(_) => {}
                Err(error) => errors.push(chain(&error)),
            }
        }
    }
    printer.finish()?;
    if let Some(last) = errors.pop() {
        for error in errors {
            complain(&format!("error: {error}"));
        }
        bail!(last);
    }
    if printer.count == 0 {
        let is_confined =
            !arguments.all_namespaces && queries.iter().any(|query| query.0.resource.namespaced);
        let place = is_confined.then(|| format!(" in namespace {}", arguments.namespace));
        complain(&format!(
            "No resources found{} at {}.",
            place.unwrap_or_default(),
            backup.point
        ));
    }
    Ok(())
}

/// The types that the arguments name, each with an optional object name.
pub(super) fn requests(words: &[String]) -> Result<Vec<(&str, Option<&str>)>> {
    const USAGE: &str =
        "name objects as TYPE[,TYPE] [NAME...] or as TYPE/NAME..., and a backup with --from";
    let (types, names) = words.split_first().context(USAGE)?;
    let mut requests = Vec::new();
    if types.contains('/') {
        for word in words {
            let (kind, name) = word.split_once('/').context(USAGE)?;
            requests.push((kind, Some(name)));
        }
    } else {
        for kind in types.split(',') {
            requests.extend(names.iter().map(|name| (kind, Some(&**name))));
            requests.extend(names.is_empty().then_some((kind, None)));
        }
    }
    let is_valid = |part: &str| !part.is_empty() && !part.contains('/');
    ensure!(
        requests
            .iter()
            .all(|(kind, name)| is_valid(kind) && name.is_none_or(is_valid)),
        USAGE
    );
    Ok(requests)
}

/// The keys that the requests can need. Custom kinds are known only after the CRDs have been read.
fn key_filter(requests: &[(&str, Option<&str>)]) -> Result<impl Fn(&str) -> bool + use<>> {
    let kinds = Kinds::built_in();
    let needs_custom = requests.iter().any(|(word, _)| kinds.find(word).is_err());
    let mut named = Vec::from_iter(
        requests
            .iter()
            .flat_map(|(word, _)| kinds.expand(word))
            .flatten(),
    );
    if needs_custom {
        named.push(kinds.find(DEFINITION)?);
    }
    Ok(move |key: &str| {
        named.iter().any(|kind| key.starts_with(&kind.prefix))
            || (needs_custom && apiserver_storage::keys::custom_prefix(key).is_some())
    })
}

/// Prints objects as they come. Only the rows of tables are held back, to align them.
struct Printer<'a> {
    arguments: &'a GetArguments,
    /// Ages are as of this time.
    time: SystemTime,
    is_list: bool,
    has_many_kinds: bool,
    count: usize,
    tables: Vec<Rows>,
}

struct Rows {
    kind: String,
    head: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Printer<'_> {
    fn print(&mut self, kind: &Kind, mut object: Value) -> Result<()> {
        if !self.arguments.show_managed_fields
            && let Some(metadata) = object["metadata"].as_object_mut()
        {
            metadata.retain(|field, _| field != "managedFields");
        }
        let is_first = self.count == 0;
        self.count += 1;
        match self.arguments.output {
            ObjectFormat::Table | ObjectFormat::Wide => self.add_row(kind, &object)?,
            ObjectFormat::Name => {
                print_data(&Id::new(&kind.name, text(&object["metadata"]["name"])).to_string())?
            }
            ObjectFormat::Json if self.is_list => {
                // The line that closes an item depends on whether another follows.
                print_data(if is_first {
                    "{\n  \"apiVersion\": \"v1\",\n  \"kind\": \"List\",\n  \"items\": ["
                } else {
                    "    },"
                })?;
                let item = escaped(&format!("{object:#}"));
                print_data(&format!(
                    "    {}",
                    item.trim_end_matches("\n}").replace('\n', "\n    ")
                ))?;
            }
            ObjectFormat::Json => print_data(&escaped(&format!("{object:#}")))?,
            ObjectFormat::Yaml => {
                if self.is_list {
                    object = Value::Array(vec![object]);
                    if is_first {
                        print_data("apiVersion: v1\nkind: List\nitems:")?;
                    }
                }
                let lines = escaped_yaml(&object)?;
                print_data(lines.strip_suffix('\n').unwrap_or(&lines))?;
            }
        }
        Ok(())
    }

    fn add_row(&mut self, kind: &Kind, object: &Value) -> Result<()> {
        let resource = &kind.resource;
        let layout = Table::of(&resource.group, &resource.version, &resource.kind);
        let cells = layout.cells(document(object)?.root(), self.time.into());
        let (mut head, mut row) = (Vec::new(), Vec::new());
        if self.arguments.all_namespaces && resource.namespaced {
            head.push("NAMESPACE".to_string());
            row.push(text(&object["metadata"]["namespace"]).to_string());
        }
        for (column, cell) in layout.columns().iter().zip(cells) {
            let cell = match cell {
                Cell::Text(name) if self.has_many_kinds && column.format == "name" => {
                    format!("{}/{name}", kind.name)
                }
                Cell::Text(text) | Cell::Json(text) => text,
                Cell::Int(number) => number.to_string(),
                Cell::Bool(flag) => flag.to_string(),
            };
            if column.priority == 0 || self.arguments.output == ObjectFormat::Wide {
                head.push(column.name.to_uppercase());
                row.push(cell);
            }
        }
        match self.tables.last_mut().filter(|last| last.kind == kind.name) {
            Some(last) => last.rows.push(row),
            None => self.tables.push(Rows {
                kind: kind.name.clone(),
                head,
                rows: vec![row],
            }),
        }
        Ok(())
    }

    fn finish(&self) -> Result<()> {
        match (self.arguments.output, self.is_list, self.count) {
            (ObjectFormat::Json, true, 0) => {
                print_data(r#"{"apiVersion": "v1", "kind": "List", "items": []}"#)?
            }
            (ObjectFormat::Json, true, _) => print_data("    }\n  ]\n}")?,
            (ObjectFormat::Yaml, true, 0) => print_data("apiVersion: v1\nkind: List\nitems: []")?,
            _ => {}
        }
        for (index, Rows { head, rows, .. }) in self.tables.iter().enumerate() {
            if index > 0 {
                print_data("")?;
            }
            print_data(&table(
                &Vec::from_iter(head.iter().map(String::as_str)),
                rows,
            ))?;
        }
        Ok(())
    }
}

fn document(value: &Value) -> Result<Doc> {
    Ok(json::parse(serde_json::to_vec(value)?)?)
}
