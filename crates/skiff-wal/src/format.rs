//! The bytes on disk: how each file of a log is encoded and checked. `docs/disk-format.md` draws them.
//!
//! A log is a sequence of [`segment`] files. A segment holds [`batch`]es, each written with one sync,
//! and a batch holds [`record`]s. A [`location`] names a place in them. Two small files beside the
//! segments tell whose log it is ([`identity`]), and how far it must reach ([`synced`]).

pub(crate) mod batch;
pub(crate) mod identity;
pub(crate) mod location;
pub(crate) mod record;
pub(crate) mod segment;
pub(crate) mod synced;
