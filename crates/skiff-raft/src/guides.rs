//! Runs the programs in the guides as doctests.
//!
//! In a listed page, every fenced block needs a language, or rustdoc compiles the block as Rust.

macro_rules! guides {
    ($($name:ident: $page:literal,)*) => {
        $(#[doc = include_str!(concat!("../../../docs/", $page))] struct $name;)*
    };
}

guides! {
    Embedding: "embedding.md",
    Feed: "feed.md",
    Groups: "groups.md",
    Hosts: "hosts.md",
    LargeState: "large-state.md",
    Leadership: "leadership.md",
    NewVersions: "new-versions.md",
    Overload: "overload.md",
    Providers: "providers.md",
    Skiff2014: "skiff-2014.md",
    StateMachines: "state-machines.md",
    Timers: "timers.md",
    Tutorial: "tutorial-library.md",
}
