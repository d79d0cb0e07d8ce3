//! Which work may keep a thread for long. A master's few threads run Raft as well: two such requests at
//! once would silence a leader until it is deposed. So they are done under `Tasks::computing`.

use crate::registry::Call;

/// Above what most objects have, so that ordinary writes do not pay for a change of threads.
const BYTES_MAX: usize = 32 * 1024;
/// So many objects are encoded in some tens of milliseconds, in whatever form.
const OBJECTS_MAX: usize = 1000;

/// Of work on so many bytes of documents.
pub fn is_long_write(bytes: usize) -> bool {
    bytes > BYTES_MAX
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
    !is_page && stored.is_some_and(|stored| stored.collection.tree().len() > OBJECTS_MAX)
}
