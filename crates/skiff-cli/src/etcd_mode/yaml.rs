//! Builds a tree from the events of a YAML parser.
//!
//! Scalars stay text, because only the setting decides their type: `name: 007` is not the number 7,
//! and `proxy: off` is not a boolean. Aliases and merge keys (`<<`) are expanded, within limits
//! that keep a small file from exhausting the memory or the stack.

use std::{collections::BTreeMap, fmt::Display, path::Path};

use granit_parser::{Event, Parser, ScalarStyle, StrInput};

use crate::error::Failure;

const DEPTH_MAX: usize = 16;
/// The limit on the size of the tree, with its aliases expanded.
const EXPANDED_BYTES_MAX: usize = 4 << 20;
/// What a node counts as, besides its text.
const NODE_BYTES: usize = 64;

#[derive(Clone)]
pub(super) enum Node {
    /// A null is empty.
    Scalar(String),
    List(Vec<Self>),
    /// A later entry overrides an earlier one with the same key.
    Map(Vec<Entry>),
}

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) line: usize,
    pub(super) node: Node,
}

struct Anchored {
    node: Node,
    bytes: usize,
}

struct Reader<'a> {
    path: &'a Path,
    parser: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Anchored>,
    /// The line of the latest event.
    line: usize,
    /// The size of the tree so far.
    bytes: usize,
}

/// Returns the top-level entries of the file at `path`, which contains `text`.
pub(super) fn parse(path: &Path, text: &str) -> Result<Vec<Entry>, Failure> {
    let parser = Parser::new_from_str(text);
    let mut reader = Reader { path, parser, anchors: BTreeMap::new(), line: 1, bytes: 0 };
    let mut settings = None;
    while let Some(document) = reader.node(0)? {
        match document {
            Node::Scalar(text) if text.is_empty() => {}
            Node::Map(entries) if settings.is_none() => settings = Some(entries),
            // etcd would drop the second document, which may hold the TLS settings.
            Node::Map(_) => {
                return Err(reader.error("the file has a second document; remove its `---`"));
            }
            _ => return Err(reader.error("expected YAML lines of the form `key: value`")),
        }
    }
    Ok(settings.unwrap_or_default())
}

impl Reader<'_> {
    /// Reads the next node. `None` at the end of the enclosing list or map, or of the file.
    fn node(&mut self, depth: usize) -> Result<Option<Node>, Failure> {
        if depth > DEPTH_MAX {
            return Err(self.error(format_args!("the nesting exceeds {DEPTH_MAX} levels")));
        }
        let bytes_before = self.bytes;
        while let Some(parsed) = self.parser.next() {
            let (event, span) = parsed.map_err(|error| {
                self.line = error.marker().line();
                self.error(format_args!("invalid YAML: {}", error.info()))
            })?;
            self.line = span.start.line();
            let (node, anchor) = match event {
                Event::Scalar { value, style, anchor_id, .. } => {
                    self.count(value.len())?;
                    let is_null = matches!(style, ScalarStyle::Plain { .. })
                        && ["~", "null", "Null", "NULL"].contains(&&*value);
                    // A block scalar ends with a line break.
                    let text = if is_null { "" } else { value.trim() };
                    (Node::Scalar(text.to_owned()), anchor_id)
                }
                Event::SequenceStart { anchor_id, .. } => (self.list(depth + 1)?, anchor_id),
                Event::MappingStart { anchor_id, .. } => (self.map(depth + 1)?, anchor_id),
                Event::Alias { anchor_id, .. } => return self.alias(anchor_id).map(Some),
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => break,
                _ => continue,
            };
            self.count(NODE_BYTES)?;
            if anchor != 0 {
                let bytes = self.bytes - bytes_before;
                self.anchors.insert(anchor, Anchored { node: node.clone(), bytes });
            }
            return Ok(Some(node));
        }
        Ok(None)
    }

    fn list(&mut self, depth: usize) -> Result<Node, Failure> {
        let mut items = Vec::new();
        while let Some(item) = self.node(depth)? {
            items.push(item);
        }
        Ok(Node::List(items))
    }

    fn map(&mut self, depth: usize) -> Result<Node, Failure> {
        let mut merged = Vec::new();
        let mut own = Vec::new();
        while let Some(key) = self.node(depth)? {
            let line = self.line;
            let Node::Scalar(key) = key else {
                return Err(self.error("a key must be a name; is this an unexpanded template?"));
            };
            match self.node(depth)?.ok_or_else(|| self.error("the value is missing"))? {
                node if key != "<<" => own.push(Entry { key, line, node }),
                // The first of several merged maps has the highest precedence.
                Node::List(maps) => merged.extend(maps.into_iter().rev()),
                node => merged.push(node),
            }
        }
        let mut entries = Vec::new();
        for node in merged {
            let Node::Map(inherited) = node else {
                return Err(self.error("`<<` must refer to a map, or to a list of maps"));
            };
            entries.extend(inherited);
        }
        entries.extend(own);
        Ok(Node::Map(entries))
    }

    fn alias(&mut self, anchor: usize) -> Result<Node, Failure> {
        let Some(anchored) = self.anchors.get(&anchor) else {
            return Err(self.error("an alias is inside its own anchor; write the value out"));
        };
        let node = anchored.node.clone();
        self.count(anchored.bytes)?;
        Ok(node)
    }

    fn count(&mut self, bytes: usize) -> Result<(), Failure> {
        self.bytes += bytes;
        if self.bytes > EXPANDED_BYTES_MAX {
            return Err(self.error("the values and aliases expand beyond the limit of 4 MiB"));
        }
        Ok(())
    }

    fn error(&self, problem: impl Display) -> Failure {
        Failure::usage(format_args!("{}:{}: {problem}", self.path.display(), self.line))
    }
}
