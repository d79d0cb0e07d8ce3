//! Answers range requests.

use bytes::Bytes;

use super::cost::stops_at_limit;
use super::keys::KeyMeta;
use super::span::Span;
use super::state::{Failure, Row, Source};
use crate::error::Error;
use crate::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::pb::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};

/// A response header that carries only the revision; the member adds the rest.
pub(super) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        revision,
        ..ResponseHeader::default()
    })
}

/// The revision that a request reads at. Revisions of 0 and below mean the current one.
pub(super) fn resolve(source: &impl Source, revision: i64) -> Result<i64, Error> {
    if revision > source.revision() {
        return Err(Error::FutureRevision);
    }
    let at = if revision <= 0 {
        source.revision()
    } else {
        revision
    };
    if at < source.compact_revision() {
        return Err(Error::Compacted {
            compact_revision: source.compact_revision(),
        });
    }
    Ok(at)
}

/// Reads keys at one revision.
///
/// `count` is that of the whole span, whatever the limit and the filters. Filters and sorting come
/// before the limit, except that an order that is not by key but left open sorts what the limit has
/// let through.
pub(super) fn range(
    source: &impl Source,
    request: &RangeRequest,
) -> Result<RangeResponse, Failure> {
    let at = resolve(source, request.revision)?;
    let span = Span::new(&request.key, &request.range_end);
    let by_value = request.sort_target == SortTarget::Value as i32;
    let (mut rows, count) = if request.count_only {
        (Vec::new(), count(source, &span, at)?)
    } else {
        rows(source, &span, at, fetch_limit(request), |row| {
            passes(request, &row.meta)
        })?
    };
    if by_value {
        source.fill(&mut rows)?;
    }
    sort(&mut rows, request);
    let limit = usize::try_from(request.limit).unwrap_or(0);
    let more = limit > 0 && rows.len() > limit;
    if more {
        rows.truncate(limit);
    }
    if request.keys_only {
        rows.iter_mut().for_each(|row| row.value = None);
    } else {
        source.fill(&mut rows)?;
    }
    Ok(RangeResponse {
        header: header(source.revision()),
        kvs: rows.into_iter().map(Row::into_key_value).collect(),
        more,
        count: count as i64,
    })
}

/// How many rows to fetch: one more than wanted tells whether there are more.
fn fetch_limit(request: &RangeRequest) -> usize {
    let limited = request.limit > 0 && stops_at_limit(request);
    match usize::try_from(request.limit) {
        Ok(limit) if limited => limit.saturating_add(1),
        _ => usize::MAX,
    }
}

fn count(source: &impl Source, span: &Span<'_>, at: i64) -> Result<usize, Failure> {
    if at == source.revision() {
        return Ok(span.count(source.index()));
    }
    Ok(source.past(span, at)?.rows(source, span, 0, true)?.1)
}

/// The first `limit` rows that pass the filter, and how many keys there are in all.
fn rows(
    source: &impl Source,
    span: &Span<'_>,
    at: i64,
    limit: usize,
    passes: impl Fn(&Row) -> bool,
) -> Result<(Vec<Row>, usize), Failure> {
    if at != source.revision() {
        let (mut rows, count) = source.past(span, at)?.rows(source, span, limit, true)?;
        rows.retain(passes);
        return Ok((rows, count));
    }
    if span.is_point() {
        let row = source.row(span.start);
        let count = row.is_some().into();
        return Ok((row.into_iter().filter(passes).collect(), count));
    }
    let found = span
        .entries(source.index())
        .take(limit)
        .map(|(key, meta)| Row {
            key: Bytes::copy_from_slice(key),
            meta: *meta,
            value: None,
        });
    Ok((found.filter(passes).collect(), span.count(source.index())))
}

/// Whether a key passes the request's revision filters.
pub(super) fn passes(request: &RangeRequest, meta: &KeyMeta) -> bool {
    let within = |revision: i64, min: i64, max: i64| {
        (max == 0 || revision <= max) && (min == 0 || revision >= min)
    };
    let (min, max) = (request.min_mod_revision, request.max_mod_revision);
    let (min_create, max_create) = (request.min_create_revision, request.max_create_revision);
    within(meta.modified, min, max) && within(meta.create, min_create, max_create)
}

fn sort(rows: &mut [Row], request: &RangeRequest) {
    let target = SortTarget::try_from(request.sort_target).unwrap_or(SortTarget::Key);
    let descending = request.sort_order == SortOrder::Descend as i32;
    if target == SortTarget::Key && !descending {
        return;
    }
    rows.sort_by(|a, b| {
        let order = match target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.meta.version.cmp(&b.meta.version),
            SortTarget::Create => a.meta.create.cmp(&b.meta.create),
            SortTarget::Mod => a.meta.modified.cmp(&b.meta.modified),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        if descending { order.reverse() } else { order }
    });
}
