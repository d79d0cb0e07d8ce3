//! Which work may keep a thread for long. A master's few threads run Raft as well: two such requests at
//! once would silence a leader until it is deposed. So they are done under `Tasks::computing`.

use api::schema::Type;
use api::selector::FieldSelector;
use apiserver_protocol::request::Query;
use apiserver_storage::indexed;

use crate::registry::Call;
use crate::registry::row::Stored;

/// Above what most objects have, so that ordinary writes do not pay for a change of threads.
const BYTES_MAX: usize = 32 * 1024;
/// So many objects are encoded in some tens of milliseconds, in whatever form.
const OBJECTS_MAX: usize = 1000;
/// A document is assumed to get its defaults once for so many bytes.
const BYTES_PER_DEFAULTED: usize = 64;

/// Of work on so many bytes of documents.
pub fn is_long_write(bytes: usize) -> bool {
    bytes > BYTES_MAX
}

/// Like [`is_long_write`], for objects of a type. The defaults of a custom kind can make a small document large.
pub fn is_long_with_defaults(bytes: usize, of: &Type) -> bool {
    let defaults = of
        .structural
        .as_ref()
        .map_or(0, |schema| schema.default_bytes);
    is_long_write(
        defaults
            .saturating_mul(1 + bytes / BYTES_PER_DEFAULTED)
            .saturating_add(bytes),
    )
}

/// Of what a request reads before it is answered.
pub fn is_long_read(call: &Call<'_>) -> bool {
    let (info, query) = (call.info, call.query);
    if !info.name.is_empty() || !matches!(&*info.verb, "list" | "watch" | "deletecollection") {
        return false;
    }
    let selects = ["labelSelector", "fieldSelector"]
        .iter()
        .any(|key| !query.text(key).is_empty());
    let is_page = info.verb != "watch" && !selects && query.limit() <= OBJECTS_MAX;
    let stored = call.row.stored.as_ref();
    !is_page
        && stored.is_some_and(|stored| {
            stored.collection.tree().len() > OBJECTS_MAX && !is_small_selection(stored, query)
        })
}

/// Whether an index serves a list, with few objects.
pub fn is_small_selection(stored: &Stored, query: &Query) -> bool {
    let count = || {
        let field = indexed(stored.labels)?;
        let selector = FieldSelector::parse(query.text("fieldSelector")).ok()?;
        Some(stored.collection.count_indexed(selector.exact(field)?))
    };
    // The index may not reach back to an older state.
    let is_current = query.text("continue").is_empty() && !query.is_exact();
    is_current && count().is_some_and(|count| count <= OBJECTS_MAX)
}
