//! Hashes the JSON text of a JavaScript state, away from the event loop.
//!
//! `JSON.stringify` has written the text (see `lib/digest.js`), so it has no white space, and equal
//! strings and numbers have equal tokens. The tokens are therefore hashed as they are. A JSON
//! parser would refuse a lone surrogate, and would recurse as deeply as the state is nested.

use skiff::{
    MachineError,
    internal::{Collection, DigestBuilder, DigestSource, FieldPath, StateDigest, ValueHash},
};

/// The key, with its quotes, of the array in which `lib/digest.js` writes a Map or a Set.
const UNORDERED_KEY: &[u8] = br##""#unordered""##;

/// An array or object whose end has not been reached.
#[derive(Default)]
struct Open<'t> {
    content: Collection,
    path: FieldPath,
    is_object: bool,
    is_ordered: bool,
    /// Whether a key may be a field that other members lack.
    has_fields: bool,
    /// In an object, the key whose value comes next.
    key: Option<&'t [u8]>,
}

impl Open<'_> {
    /// The name of the field that comes next. Any other key is data, such as a date or a number.
    fn field_name(&self) -> Option<ValueHash> {
        self.key.filter(|key| self.has_fields && is_identifier(key)).map(token_hash)
    }

    fn path_of_next(&self) -> FieldPath {
        self.field_name().map_or(self.path, |name| self.path.field(name))
    }

    fn add(&mut self, value: ValueHash, builder: &mut DigestBuilder) {
        if let Some(name) = self.field_name() {
            builder.add_field(&mut self.content, self.path.field(name), name, value);
        } else if let Some(key) = self.key {
            self.content.add(token_hash(key).then(value));
        } else if self.is_ordered {
            self.content.push(value);
        } else {
            self.content.add(value);
        }
        self.key = None;
    }
}

pub(crate) fn digest(text: &str, source: DigestSource) -> Result<StateDigest, MachineError> {
    let invalid = || MachineError::new("the state is not valid JSON text");
    // The program has chosen what its `digest` covers. A snapshot may gain fields in a deployment,
    // and its arrays may list the entries of a Map, in the order of their insertion.
    let is_exact = source == DigestSource::JsDigest;
    let mut builder = DigestBuilder::new(source);
    let mut current = Open::default();
    let mut parents = Vec::new();
    let mut rest = text.as_bytes();
    while !rest.is_empty() {
        let token = rest.split_off(..token_length(rest)).ok_or_else(invalid)?;
        match token {
            b"," | b":" => {}
            b"[" | b"{" => {
                let inner = Open {
                    path: current.path_of_next(),
                    is_object: token == b"{",
                    is_ordered: is_exact && current.key != Some(UNORDERED_KEY),
                    has_fields: !is_exact,
                    ..Open::default()
                };
                parents.push(std::mem::replace(&mut current, inner));
            }
            b"]" | b"}" => {
                let hash = builder.end(&current.content).empty_if(current.content.count() == 0);
                current = parents.pop().ok_or_else(invalid)?;
                current.add(hash, &mut builder);
            }
            _ if current.is_object && current.key.is_none() => current.key = Some(token),
            _ => current.add(token_hash(token), &mut builder),
        }
    }
    let hash = builder.end(&current.content);
    Ok(builder.finish(hash))
}

/// The length of the first token. It exceeds the text if a string does not end.
fn token_length(text: &[u8]) -> usize {
    let is_punctuation = |byte: &u8| b"[]{},:".contains(byte);
    if text.first() != Some(&b'"') {
        return text.iter().position(is_punctuation).unwrap_or(text.len()).max(1);
    }
    let mut at = 1;
    while let Some(byte) = text.get(at).filter(|byte| **byte != b'"') {
        at += if *byte == b'\\' { 2 } else { 1 };
    }
    at + 1
}

fn token_hash(token: &[u8]) -> ValueHash {
    let is_falsy = matches!(token, b"null" | b"false" | b"0" | b"\"\"");
    ValueHash::scalar(0, token).empty_if(is_falsy)
}

/// Whether a quoted key could follow a dot in JavaScript.
fn is_identifier(key: &[u8]) -> bool {
    let [b'"', name @ .., b'"'] = key else { return false };
    let is_permitted = |byte: &u8| byte.is_ascii_alphanumeric() || b"_$".contains(byte);
    name.first().is_some_and(|first| !first.is_ascii_digit()) && name.iter().all(is_permitted)
}
