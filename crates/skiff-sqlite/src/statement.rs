//! Keeps Skiff's own statements apart from the application's in the statement cache.
//!
//! The sandbox checks a statement when it is compiled. A command that used the same text as Skiff
//! would find the statement in the cache of some nodes, and run it there unchecked.

use std::hash::{BuildHasher, RandomState};

/// The text under which one of Skiff's statements is cached.
macro_rules! own {
    ($sql:literal) => {{
        static TEXT: std::sync::LazyLock<String> =
            std::sync::LazyLock::new(|| $crate::statement::with_random_comment($sql));
        TEXT.as_str()
    }};
}
pub(crate) use own;

pub(crate) fn with_random_comment(sql: &str) -> String {
    format!("/*{:x}*/{sql}", RandomState::new().hash_one(sql))
}
