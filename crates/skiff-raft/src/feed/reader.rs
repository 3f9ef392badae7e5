//! Joins the log with its history, for a feed of any command type. Entries before the log come from
//! the copy of a held feed.
//!
//! The reader has one position, `passed`, and three buffers for what follows it: log entries, a
//! *window* of the history, and a chunk of the copy. It reads the stores through requests to the
//! driver, so a reader that is not polled keeps no store open.
//!
//! `Feed::next` must be cancel safe. All progress, including each read in flight, is therefore kept
//! in the `Reader` and not in a future. A command that `peek` returns stays in its buffer until
//! `consume`.
//!
//! A reader is *strict* if it was opened at a cursor. At a gap, a strict reader fails and stays
//! where it is. Any other yields `FeedItem::Skipped` and continues.
//!
//! A cursor can be older than the log and still work. Suppose that a cursor is at index 100, the
//! log starts at 151, and entries 101 to 150 held no commands. The feed has missed nothing, so it
//! continues. The reader knows this from the history, which covers only the entries that the node
//! has applied itself, and survives a restart once the node has used feeds, sessions or emitted
//! items. Without that history, as after catching up from a snapshot, the feed returns `Compacted`.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use skiff_replica::{
    Emitted, Index, SessionEntry,
    core::{Entry, Payload},
    storage::StoreError,
};
use tokio::sync::oneshot;

use super::{
    cursor::Cursor,
    item::{FeedError, FeedItem},
};
use crate::{
    NodeStanding,
    driver::{
        applied::AppliedLog,
        feed_copy::{Chunk, CopiedCommand},
        mailbox::{Mailbox, Request},
    },
    feed::history::{Bounds, Window},
    startup::RunningNode,
};

/// The index of a cluster's initial state.
pub(super) const GENESIS: Index = Index(1);

/// A read in flight. It outlives a cancelled call, so that repeated calls make progress.
type Reading<T> = Option<oneshot::Receiver<Result<T, StoreError>>>;

/// A position in the feed, which yields the encoded commands after it.
pub(crate) struct Reader {
    log: Arc<AppliedLog>,
    mailbox: Mailbox,
    /// The cursor that the feed was opened at; `None` if it was opened at an index.
    origin: Option<Cursor>,
    /// The last entry passed. `entries` follow it.
    passed: Index,
    /// The value of `passed` after the last item.
    reported: Index,
    entries: VecDeque<Entry>,
    /// The history that was last loaded. It only moves forwards.
    window: Window,
    /// The copied chunk that follows `passed`. `entries` is empty meanwhile.
    copy: Option<Chunk>,
    reading_entries: Reading<Vec<Entry>>,
    reading_window: Reading<Window>,
    reading_copy: Reading<Option<Chunk>>,
    /// The bounds before that read began. A chunk that it misses may have been stored since.
    copy_requested_at: Bounds,
}

/// Where the entry after `passed` is.
enum Location {
    /// In the log, or in the chunk that is now loaded.
    Found,
    /// It may still be copied from a peer. Look again once the bounds differ from these.
    Expected(Bounds),
    /// It is compacted, and no copy of it is stored or expected.
    Lost,
}

/// Why there is no item.
pub(crate) enum Halt {
    Stopped,
    Failed(FeedError),
}

impl From<FeedError> for Halt {
    fn from(error: FeedError) -> Self {
        Self::Failed(error)
    }
}

impl Reader {
    /// Opens a reader whose first entry is `from`. Fails at once if the cursor is foreign or the
    /// entry is lost, as far as the node can tell yet.
    pub(super) async fn open(
        node: &RunningNode,
        from: Index,
        origin: Option<Cursor>,
    ) -> Result<Self, FeedError> {
        let log = Arc::clone(&node.applied);
        log.history.require();
        // A restarted member knows the bounds of its log only once its driver has published them. A
        // node that has yet to join may never know them, so it reports errors from `peek` instead.
        if node.status.borrow().standing() == NodeStanding::Member {
            log.wait_for(|log| (log.history.bounds().first > Index::ZERO).then_some(())).await;
        }
        let bounds @ Bounds { first, .. } = log.history.bounds();
        let mut reader = Self::new(log, node.mailbox.clone(), from, origin);
        reader.check_instance(bounds)?;
        match reader.locate(bounds).await {
            Ok(Location::Found | Location::Expected(_)) => Ok(reader),
            // A stop does not show that the entry is lost. The feed opens, and then ends at once.
            Err(Halt::Stopped) if origin.is_some() => Ok(reader),
            Ok(Location::Lost) | Err(Halt::Stopped) => {
                Err(FeedError::Compacted { requested: from, first })
            }
            Err(Halt::Failed(error)) => Err(error),
        }
    }

    /// A strict reader for a member that copies the feed.
    pub(crate) fn for_peer(log: Arc<AppliedLog>, mailbox: Mailbox, from: Index) -> Self {
        let origin = Cursor::new(log.history.bounds().instance, from.prev());
        Self::new(log, mailbox, from, Some(origin))
    }

    fn new(log: Arc<AppliedLog>, mailbox: Mailbox, from: Index, origin: Option<Cursor>) -> Self {
        let passed = from.prev().max(GENESIS);
        Self {
            log,
            mailbox,
            origin,
            passed,
            reported: passed,
            entries: VecDeque::new(),
            window: Window::default(),
            copy: None,
            reading_entries: None,
            reading_window: None,
            reading_copy: None,
            copy_requested_at: Bounds::default(),
        }
    }

    /// The last entry that the reader has passed.
    pub(crate) const fn passed(&self) -> Index {
        self.passed
    }

    /// The position after `passed`. Until the reader has moved, that is the cursor it was opened
    /// at, because the node may not know its instance yet.
    pub(super) fn cursor(&self) -> Cursor {
        match self.origin {
            Some(origin) if self.passed <= origin.index().max(GENESIS) => origin,
            None if self.passed == GENESIS => Cursor::START,
            _ => Cursor::new(self.log.history.bounds().instance, self.passed),
        }
    }

    /// Whether the feed never passes a command that it cannot deliver.
    pub(super) const fn is_strict(&self) -> bool {
        self.origin.is_some()
    }

    /// Waits for the next item. A command is returned again until it is [consumed](Self::consume).
    pub(crate) async fn peek(&mut self) -> Result<FeedItem<Bytes>, Halt> {
        loop {
            if let Some(item) = self.copied_item() {
                return Ok(item);
            }
            while let Some(entry) = self.entries.front() {
                // The entry stays in the buffer while its history loads, in case the call is
                // cancelled.
                if let Some(item) = self.item(entry.clone()).await? {
                    return Ok(item);
                }
                if !self.entries.is_empty() {
                    self.pass(self.passed.next());
                }
            }
            // Before waiting for more, let the consumer store the position after the entries that
            // had no command.
            if self.is_strict() && self.reported < self.passed {
                self.reported = self.passed;
                return Ok(FeedItem::Progress);
            }
            if let Some(skipped) = self.read_entries().await? {
                return Ok(skipped);
            }
        }
    }

    /// Moves past the command at `index`, which `peek` has returned.
    pub(crate) fn consume(&mut self, index: Index) {
        self.pass(index);
        self.reported = index;
    }

    /// Takes one step towards more entries: finishes the read in flight, starts one, or deals with
    /// a next entry that is compacted. Returns an item if entries had to be skipped.
    async fn read_entries(&mut self) -> Result<Option<FeedItem<Bytes>>, Halt> {
        let next = self.passed.next();
        if self.reading_entries.is_some() {
            match finish(&mut self.reading_entries, &self.mailbox).await {
                // Compaction has overtaken the read. The next step treats the entry as compacted.
                Err(Halt::Failed(_)) if self.log.history.bounds().first > next => {}
                entries => self.entries = entries?.into(),
            }
            return Ok(None);
        }
        // Wait until the next entry is applied. If it is compacted, also wait for all entries
        // before `first`, so that the state machine includes whatever the feed reports as skipped.
        let available = self.log.wait_for(|log| {
            let bounds @ Bounds { first, last, .. } = log.history.bounds();
            let is_ready = first > Index::ZERO && last >= next.max(first.prev());
            self.check_instance(bounds).map(|()| is_ready.then_some(bounds)).transpose()
        });
        let bounds @ Bounds { first, last, .. } = available.await.ok_or_else(|| self.end())??;
        if next >= first {
            let (reply, entries) = oneshot::channel();
            let _ended =
                self.mailbox.request(Request::Entries { from: next, to: last.next(), reply });
            self.reading_entries = Some(entries);
            return Ok(None);
        }
        match self.locate(bounds).await? {
            Location::Found => {}
            Location::Expected(seen) => {
                // `expected_from` changes whenever the node stores a chunk.
                let changed = self.log.wait_for(|log| {
                    let now = log.history.bounds();
                    (now.first != seen.first || now.expected_from != seen.expected_from)
                        .then_some(())
                });
                changed.await.ok_or_else(|| self.end())?;
            }
            Location::Lost => return Ok(Some(self.skip(first.prev())?)),
        }
        Ok(None)
    }

    /// Why the node will apply no further entry.
    fn end(&self) -> Halt {
        self.log.exclusion().map_or(Halt::Stopped, |exclusion| Halt::Failed(exclusion.into()))
    }

    /// Finds the next entry, which may be compacted. Cancel safe.
    ///
    /// The history may show that the compacted entries had no command, so that the reader can move
    /// on to the log. Otherwise the entry must come from the copy of a held feed.
    async fn locate(&mut self, bounds: Bounds) -> Result<Location, Halt> {
        if self.reading_copy.is_none() {
            if self.reach(bounds.first).await? {
                return Ok(Location::Found);
            }
            let (reply, chunk) = oneshot::channel();
            let _ended =
                self.mailbox.request(Request::FeedCopy { index: self.passed.next(), reply });
            self.reading_copy = Some(chunk);
            self.copy_requested_at = bounds;
        }
        self.copy = finish(&mut self.reading_copy, &self.mailbox).await?;
        let seen = self.copy_requested_at;
        if self.copy.is_some() {
            // The chunk may start before the reader's position.
            self.pass(self.passed);
            Ok(Location::Found)
        } else if seen.expected_from.is_some_and(|from| from <= self.passed.next()) {
            Ok(Location::Expected(seen))
        } else {
            Ok(Location::Lost)
        }
    }

    /// The next command of the loaded chunk. Passes the entries before it, or all the rest.
    fn copied_item(&mut self) -> Option<FeedItem<Bytes>> {
        let chunk = self.copy.as_ref()?;
        let Some(CopiedCommand { position, time, command, emitted }) = chunk.commands.front()
        else {
            self.passed = chunk.last;
            self.copy = None;
            return None;
        };
        self.passed = position.index.prev();
        let at = self.log.context_of(*position, *time);
        Some(FeedItem::Command { command: command.clone(), at, emitted: Some(emitted.clone()) })
    }

    /// Fails for a cursor of another instance. `Cursor::START` fits any instance, and so does any
    /// cursor until the node runs as a member.
    fn check_instance(&self, Bounds { instance, first, .. }: Bounds) -> Result<(), FeedError> {
        match self.origin.filter(|cursor| *cursor != Cursor::START && first > Index::ZERO) {
            Some(cursor) if cursor.instance() != instance => {
                Err(FeedError::ForeignCursor { cursor, instance })
            }
            _ => Ok(()),
        }
    }

    /// Passes the compacted entries before `first`. Returns `false`, and stays, unless they are
    /// known to have executed no command.
    async fn reach(&mut self, first: Index) -> Result<bool, Halt> {
        let base = first.prev();
        if self.passed < base {
            self.load_window(base).await?;
            let since = self.window.segment.as_ref().and_then(|segment| segment.empty_since(base));
            if since.is_none_or(|since| since > self.passed.next()) {
                return Ok(false);
            }
            self.pass(base);
        }
        Ok(true)
    }

    /// The item for an entry, unless the entry executed no command. Empties the buffer instead if the
    /// entry must be located again.
    async fn item(&mut self, entry: Entry) -> Result<Option<FeedItem<Bytes>>, Halt> {
        let at = self.log.context_of(entry.position(), entry.time);
        let (command, may_be_retry) = match entry.payload {
            Payload::Command(command) => (command, false),
            Payload::Session(bytes) => match SessionEntry::command_in(&bytes) {
                Some(command) => (command, true),
                None => return Ok(None),
            },
            _ => return Ok(None),
        };
        // A command outside a session is always executed, so only its items could need the history.
        if !may_be_retry && !self.log.emits {
            return Ok(Some(FeedItem::Command { command, at, emitted: Some(Emitted::default()) }));
        }
        self.load_window(at.index).await?;
        let emitted = match &self.window.segment {
            Some(segment) if segment.empty_since(at.index).is_some() => return Ok(None),
            Some(segment) => Some(segment.emitted(at.index)),
            // The entry was compacted with its history since it was read, but a chunk may have it.
            None if self.is_strict() && at.index < self.log.history.bounds().first => {
                self.entries.clear();
                return Ok(None);
            }
            // The history is lost. Delivering a possible retry could duplicate a command. Any other
            // command only lacks its items, which a feed that tolerates gaps accepts.
            None if may_be_retry || self.is_strict() => {
                return Ok(Some(self.skip(self.window.last)?));
            }
            None => None,
        };
        Ok(Some(FeedItem::Command { command, at, emitted }))
    }

    /// Moves the window to `index`, which never decreases. The newest history is in memory, and the
    /// driver reads older parts from the store. Cancel safe.
    async fn load_window(&mut self, index: Index) -> Result<(), Halt> {
        while self.window.last < index {
            // Copy the history of all buffered entries at once, as far as one segment has it.
            let last = self.entries.back().map_or(index, |entry| entry.index);
            if self.reading_window.is_some() {
                self.window = finish(&mut self.reading_window, &self.mailbox).await?;
            } else if let Some(window) = self.log.history.recent(index, last) {
                self.window = window;
            } else {
                let (reply, window) = oneshot::channel();
                let _ended = self.mailbox.request(Request::History { index, reply });
                self.reading_window = Some(window);
            }
        }
        Ok(())
    }

    /// Reports that the entries up to `through` cannot be delivered. A strict reader fails and
    /// stays before them, and any other passes them.
    fn skip(&mut self, through: Index) -> Result<FeedItem<Bytes>, FeedError> {
        let from = self.passed.next();
        let first = self.log.history.bounds().first;
        if !self.is_strict() {
            self.pass(through);
            Ok(FeedItem::Skipped { from, through })
        } else if from < first {
            Err(FeedError::Compacted { requested: from, first })
        } else {
            Err(FeedError::HistoryLost { from, through })
        }
    }

    /// Moves the position to `through`, and drops the buffered entries and commands up to there.
    fn pass(&mut self, through: Index) {
        while self.entries.front().is_some_and(|entry| entry.index <= through) {
            self.entries.pop_front();
        }
        if let Some(Chunk { commands, .. }) = &mut self.copy {
            while commands.front().is_some_and(|copied| copied.position.index <= through) {
                commands.pop_front();
            }
        }
        self.passed = through;
    }
}

/// Waits for a read in flight. Cancel safe.
async fn finish<T>(reading: &mut Reading<T>, mailbox: &Mailbox) -> Result<T, Halt> {
    let result = reading.as_mut().ok_or(Halt::Stopped)?.await;
    *reading = None;
    match result {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) if !mailbox.is_closed() => Err(FeedError::Store(error).into()),
        Ok(Err(_)) | Err(_) => Err(Halt::Stopped),
    }
}
