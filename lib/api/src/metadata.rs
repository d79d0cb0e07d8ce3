//! Reading and editing the `metadata` of an object.

use crate::doc::Doc;

/// A text of an object's metadata.
pub fn text<'d>(doc: &'d Doc, key: &str) -> &'d str {
    doc.root().text(&["metadata", key])
}

/// Takes a key out of an object's metadata.
pub fn clear(doc: &mut Doc, key: &str) {
    if let Some(metadata) = doc.find_path(&["metadata"]) {
        doc.remove(metadata, key);
    }
}

/// Puts back what another document has under a key of its metadata.
pub fn copy(doc: &mut Doc, from: &Doc, key: &str) {
    clear(doc, key);
    if let Some(value) = from.root().path(&["metadata", key]) {
        let value = doc.graft(value);
        let top = doc.top();
        let metadata = doc.object(top, "metadata");
        doc.put(metadata, key, value);
    }
}
