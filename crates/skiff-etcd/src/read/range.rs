//! Range requests.

use std::cmp::Ordering;

use super::{Reader, header};
use crate::{
    error::Error,
    key_range::KeyRange,
    proto::{
        RangeRequest, RangeResponse,
        range_request::{SortOrder, SortTarget},
    },
    store::Record,
};

impl<'a> Reader<'a> {
    pub(crate) fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse, Error> {
        self.store.check_readable(request.revision)?;
        self.range_at(request, self.store.keys().history().end(), self.store.revision())
    }

    /// Reads as if the store were at `position` and `revision`.
    pub(super) fn range_at(
        &mut self,
        request: &RangeRequest,
        position: u64,
        revision: i64,
    ) -> Result<RangeResponse, Error> {
        let position = match request.revision {
            ..=0 => position,
            past => self.store.position_at(past).ok_or(Error::Timeout)?,
        };
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
        let limit = limit.unwrap_or(usize::MAX);
        let (mut records, count) = self.select(request, position, limit)?;
        if !is_in_key_order(request) {
            let is_descending = request.sort_order() == SortOrder::Descend;
            records.sort_by(|a, b| {
                let ordering = compare(request.sort_target(), a, b);
                if is_descending { ordering.reverse() } else { ordering }
            });
        }
        let more = records.len() > limit;
        let message = |record: &Record| match request.keys_only {
            true => self.message_without_value(record),
            false => self.message(record),
        };
        let kvs = records.into_iter().take(limit).map(message).collect::<Result<_, _>>()?;
        Ok(RangeResponse { header: header(revision), kvs, more, count: count.cast_signed() })
    }

    /// Returns enough of the matching records to sort them and fill `limit` with one to spare, and
    /// the number of keys in the range.
    fn select(
        &mut self,
        request: &RangeRequest,
        position: u64,
        limit: usize,
    ) -> Result<(Vec<&'a Record>, u64), Error> {
        let wanted = match () {
            () if request.count_only => 0,
            () if is_in_key_order(request) => limit.saturating_add(1),
            () => usize::MAX,
        };
        let range = KeyRange::new(&request.key, &request.range_end);
        let mut records = Vec::new();
        let mut count = 0;
        for record in self.store.keys().scan(range, position) {
            self.spend(1)?;
            let Some(record) = record else { continue };
            // The response reports the number of all keys in the range. `Counts` can often derive
            // that without visiting the rest.
            if records.len() == wanted {
                count = self.counts.count(self.store, range, position, &mut self.work)?;
                break;
            }
            count += 1;
            if passes_filters(request, record) {
                record.prefetch();
                records.push(record);
            }
        }
        Ok((records, count))
    }
}

/// Whether the response is a prefix of the range in key order.
pub(crate) fn is_streamable(request: &RangeRequest) -> bool {
    is_in_key_order(request)
        && (request.min_mod_revision, request.max_mod_revision) == (0, 0)
        && (request.min_create_revision, request.max_create_revision) == (0, 0)
}

fn is_in_key_order(request: &RangeRequest) -> bool {
    request.sort_target() == SortTarget::Key && request.sort_order() != SortOrder::Descend
}

fn passes_filters(request: &RangeRequest, record: &Record) -> bool {
    let is_within = |value, min, max| (min == 0 || value >= min) && (max == 0 || value <= max);
    let created = record.create_revision();
    let modified = record.mod_revision();
    is_within(modified, request.min_mod_revision, request.max_mod_revision)
        && is_within(created, request.min_create_revision, request.max_create_revision)
}

fn compare(target: SortTarget, a: &Record, b: &Record) -> Ordering {
    match target {
        SortTarget::Key => a.key().cmp(b.key()),
        SortTarget::Version => a.version().cmp(&b.version()),
        SortTarget::Create => a.create_revision().cmp(&b.create_revision()),
        SortTarget::Mod => a.mod_revision().cmp(&b.mod_revision()),
        SortTarget::Value => a.value().cmp(b.value()),
    }
}
