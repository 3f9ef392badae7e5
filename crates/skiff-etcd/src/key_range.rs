//! Ranges of keys, in etcd's notation.

/// The `range_end` that leaves a range without an upper bound.
const OPEN_END: &[u8] = &[0];

/// The keys from `key` up to `end`, exclusive. An empty `end` selects only `key`, and `\0` selects
/// all keys from `key` on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyRange<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) end: &'a [u8],
}

impl<'a> KeyRange<'a> {
    pub(crate) const ALL: Self = Self::new(&[], OPEN_END);

    pub(crate) const fn new(key: &'a [u8], end: &'a [u8]) -> Self {
        Self { key, end }
    }

    pub(crate) fn contains(self, key: &[u8]) -> bool {
        match self.end {
            [] => key == self.key,
            OPEN_END => key >= self.key,
            end => self.key <= key && key < end,
        }
    }

    pub(crate) fn is_empty(self) -> bool {
        !self.contains(self.key)
    }

    /// A prefix that all keys in the range share.
    pub(crate) fn common_prefix(self) -> &'a [u8] {
        let shared = self.key.iter().zip(self.end).take_while(|(a, b)| a == b).count();
        let length = match (self.end, self.key.get(shared)) {
            ([], _) => self.key.len(),
            (OPEN_END, _) => 0,
            // The end is the first key after a prefix.
            (end, Some(byte))
                if byte.checked_add(1).is_some_and(|next| end[shared..] == [next]) =>
            {
                shared + 1
            }
            _ => shared,
        };
        &self.key[..length]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_in_a_range_has_its_common_prefix() {
        let mut keys = vec![Vec::new()];
        for index in 0..21 {
            let longer = [0, 1, 2, 255].map(|byte| [&keys[index][..], &[byte]].concat());
            keys.extend(longer);
        }
        for (start, end) in keys.iter().flat_map(|start| keys.iter().map(move |end| (start, end))) {
            let range = KeyRange::new(start, end);
            let prefix = range.common_prefix();
            assert!(keys.iter().all(|key| !range.contains(key) || key.starts_with(prefix)));
        }
        assert_eq!(KeyRange::new(b"/pods/", b"/pods0").common_prefix(), b"/pods/");
    }
}
