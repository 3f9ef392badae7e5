//! Walks over encoded MessagePack without its type. Nothing recurses, so any depth is safe.

use rmp::Marker;

use super::shape::mix;

/// A scalar, or the header of an array or map.
#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    marker: Marker,
    data: &'a [u8],
    /// The number of elements, or of keys and values.
    children: u64,
}

impl<'a> Token<'a> {
    /// Takes the first token off `bytes`.
    pub(super) fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let marker = Marker::from_u8(*bytes.split_off_first()?);
        let mut length = |width: usize| {
            let digits = bytes.split_off(..width)?;
            Some(digits.iter().fold(0, |length, digit| length << 8 | u64::from(*digit)))
        };
        let (data, children) = match marker {
            Marker::FixPos(_) | Marker::FixNeg(_) | Marker::Null | Marker::True | Marker::False => {
                (0, 0)
            }
            Marker::U8 | Marker::I8 => (1, 0),
            Marker::U16 | Marker::I16 | Marker::FixExt1 => (2, 0),
            Marker::U32 | Marker::I32 | Marker::F32 => (4, 0),
            Marker::U64 | Marker::I64 | Marker::F64 => (8, 0),
            Marker::FixStr(length) => (length.into(), 0),
            Marker::Str8 | Marker::Bin8 => (length(1)?, 0),
            Marker::Str16 | Marker::Bin16 => (length(2)?, 0),
            Marker::Str32 | Marker::Bin32 => (length(4)?, 0),
            Marker::FixExt2 => (3, 0),
            Marker::FixExt4 => (5, 0),
            Marker::FixExt8 => (9, 0),
            Marker::FixExt16 => (17, 0),
            Marker::Ext8 => (length(1)? + 1, 0),
            Marker::Ext16 => (length(2)? + 1, 0),
            Marker::Ext32 => (length(4)? + 1, 0),
            Marker::FixArray(length) => (0, length.into()),
            Marker::Array16 => (0, length(2)?),
            Marker::Array32 => (0, length(4)?),
            Marker::FixMap(length) => (0, 2 * u64::from(length)),
            Marker::Map16 => (0, 2 * length(2)?),
            Marker::Map32 => (0, 2 * length(4)?),
            Marker::Reserved => return None,
        };
        let data = bytes.split_off(..usize::try_from(data).ok()?)?;
        Some(Self { marker, data, children })
    }

    pub(super) const fn children(self) -> u64 {
        self.children
    }

    pub(super) const fn text(self) -> Option<&'a [u8]> {
        match self.marker {
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => Some(self.data),
            _ => None,
        }
    }

    const fn is_map(self) -> bool {
        matches!(self.marker, Marker::FixMap(_) | Marker::Map16 | Marker::Map32)
    }

    /// Whether this is nil, false, zero or empty.
    fn is_blank(self) -> bool {
        let is_zero = self.data.iter().all(|byte| *byte == 0);
        match self.marker {
            Marker::Null | Marker::False | Marker::FixPos(0) => true,
            Marker::True | Marker::FixPos(_) | Marker::FixNeg(_) => false,
            Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 | Marker::F32 => is_zero,
            Marker::I8 | Marker::I16 | Marker::I32 | Marker::I64 | Marker::F64 => is_zero,
            // The plain form of a 128-bit integer.
            Marker::Bin8 if self.data.len() == size_of::<u128>() => is_zero,
            _ => self.data.is_empty() && self.children == 0,
        }
    }

    /// Extends a path. A map adds no length, because a struct may have gained a field.
    fn extend(self, path: u64) -> u64 {
        match self.text() {
            Some(text) => mix(path, text),
            None if self.is_map() => mix(!path, []),
            None => mix(mix(!path, [self.marker.to_u8()]), self.data),
        }
    }
}

/// The bytes after one value.
pub(super) fn skip_value(mut bytes: &[u8]) -> Option<&[u8]> {
    let mut values = 1_u64;
    while values > 0 {
        values = (values - 1).checked_add(Token::take(&mut bytes)?.children)?;
    }
    Some(bytes)
}

/// Whether the first value is nil, false, zero or empty, or a struct with only such fields.
pub(super) fn is_blank(mut bytes: &[u8]) -> bool {
    // Only maps are entered, so keys and values alternate.
    let mut fields_left = 0_u64;
    while let Some(value) = Token::take(&mut bytes) {
        if value.is_map() {
            fields_left = fields_left.saturating_add(value.children / 2);
        } else if !value.is_blank() {
            return false;
        }
        if fields_left == 0 {
            return true;
        }
        fields_left -= 1;
        if Token::take(&mut bytes).and_then(Token::text).is_none() {
            return false;
        }
    }
    false
}

/// A hash of the first value that ignores the order of elements, and fields that are nil.
pub(super) fn fingerprint(bytes: &[u8]) -> u64 {
    let mut sum = 0_u64;
    for Part { token, path, key_of, .. } in Parts::of(bytes) {
        if key_of.is_none() && token.marker != Marker::Null {
            sum = sum.wrapping_add(token.extend(path));
        }
    }
    sum
}

/// A token and its place in the whole value.
pub(super) struct Part<'a> {
    pub(super) token: Token<'a>,
    /// A hash of the keys from the root up to and including this part. The elements of an array
    /// share one path, because a hash set does not keep its order.
    pub(super) path: u64,
    /// The number of arrays and maps around the token.
    pub(super) level: usize,
    /// If the token is a key: the input from the header of its map on.
    pub(super) key_of: Option<&'a [u8]>,
    /// The input after the token.
    pub(super) rest: &'a [u8],
}

/// An array or map that has parts left.
struct Open<'a> {
    children_left: u64,
    path: u64,
    /// For a map: the input from its header on.
    map: Option<&'a [u8]>,
    /// The path of the map's latest key.
    key_path: u64,
}

/// The parts of one value, in the order of the input.
pub(super) struct Parts<'a> {
    rest: &'a [u8],
    open: Vec<Open<'a>>,
}

impl<'a> Parts<'a> {
    pub(super) fn of(bytes: &'a [u8]) -> Self {
        let root = Open { children_left: 1, path: 0, map: None, key_path: 0 };
        Self { rest: bytes, open: vec![root] }
    }
}

impl<'a> Iterator for Parts<'a> {
    type Item = Part<'a>;

    fn next(&mut self) -> Option<Part<'a>> {
        while self.open.last()?.children_left == 0 {
            self.open.pop();
        }
        let level = self.open.len() - 1;
        let start = self.rest;
        let token = Token::take(&mut self.rest)?;
        let around = self.open.last_mut()?;
        let key_of = around.map.filter(|_| around.children_left.is_multiple_of(2));
        around.children_left -= 1;
        if key_of.is_some() {
            around.key_path = token.extend(around.path);
        }
        let path = if around.map.is_some() { around.key_path } else { !around.path };
        if token.children > 0 {
            let map = token.is_map().then_some(start);
            // The parts of a composite key must not share their paths with those of its value.
            let path = mix(path, [u8::from(key_of.is_some())]);
            self.open.push(Open { children_left: token.children, path, map, key_path: 0 });
        }
        Some(Part { token, path, level, key_of, rest: self.rest })
    }
}
