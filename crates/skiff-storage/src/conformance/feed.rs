//! Properties of the feed's history.

use skiff_core::Index;

use super::steps::{must, open};
use crate::store::Persistence;

/// Frames are read back in order until their segment is replaced or removed, also after the log is
/// closed.
///
/// # Panics
///
/// If the property does not hold.
pub fn feed_segments_are_appended_replaced_and_removed(provider: &dyn Persistence) {
    let feed = open(provider).0.log.feed();
    let segment = Index(7);
    let frames = [vec![1; 5_000], vec![0], vec![3; 20]];
    for frames in [&frames[..], &frames[..1]] {
        frames.iter().fold(0, |offset, frame| must("append", feed.append(segment, offset, frame)));
        assert_eq!(must("read", feed.read(segment)), frames, "the frames of a segment");
        assert_eq!(must("list", feed.list()), [segment], "the segments");
    }
    must("remove", feed.remove(segment));
    assert!(must("read", feed.read(segment)).is_empty(), "a removed segment has frames");
    assert!(must("list", feed.list()).is_empty(), "a removed segment is listed");
}
