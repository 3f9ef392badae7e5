//! The structure of a value, for comparison with its decoded copy.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Identifies a field wherever it occurs: a hash of its struct or variant, its name and its type.
pub(super) type FieldId = u64;

/// A hash of the types, variants, fields and element counts of a value.
///
/// The order of elements is left out, because hash maps and sets do not keep it. So is the content
/// of numbers and strings, which MessagePack preserves.
#[derive(Default)]
pub(super) struct Shape {
    /// The sum of the paths of all parts.
    pub(super) hash: u64,
    /// Each field's share of the hash, if requested.
    fields: Option<BTreeMap<FieldId, Share>>,
}

struct Share {
    level: usize,
    hash: u64,
}

/// What a shape covers.
#[derive(Clone, Copy, Default)]
pub(super) struct Scope<'a> {
    /// Fields whose values are left out. Their names still count.
    pub(super) ignored: &'a [FieldId],
    pub(super) by_field: bool,
}

pub(super) fn mix(hash: u64, step: impl AsRef<[u8]>) -> u64 {
    xxh3_64_with_seed(step.as_ref(), hash)
}

impl Shape {
    pub(super) fn new(scope: Scope<'_>) -> Self {
        Self { hash: 0, fields: scope.by_field.then(BTreeMap::new) }
    }

    /// Attributes everything added since the hash was `before` to a field.
    pub(super) fn attribute(&mut self, field: FieldId, level: usize, before: u64) {
        if let Some(fields) = &mut self.fields {
            let share = fields.entry(field).or_insert(Share { level, hash: 0 });
            share.level = share.level.min(level);
            share.hash = share.hash.wrapping_add(self.hash.wrapping_sub(before));
        }
    }

    /// The fields that differ in `other`, outermost first.
    pub(super) fn changed_fields(&self, other: &Self) -> Vec<FieldId> {
        let theirs = |field| Some(other.fields.as_ref()?.get(field)?.hash);
        let all = self.fields.iter().flatten();
        let mut changed: Vec<_> = all.filter(|(id, own)| theirs(*id) != Some(own.hash)).collect();
        changed.sort_by_key(|(_, share)| share.level);
        changed.into_iter().map(|(field, _)| *field).collect()
    }
}
