//! The replica that a trial examines, and the calls that several trials make on it.

use std::{sync::Arc, time::Duration};

use fastrand::Rng;
use skiff::{Consistency, Cursor, Index};
use skiff_kv::Command;

use crate::{
    checks::Op,
    client::ClientProgram,
    engine::Ledger,
    operator::{hold, on_server, persist, persist_within, release},
    server::ServerProgram,
    workload::{
        Caller,
        feed::{self, read_through},
        host::FIRST_SCRATCH,
    },
    world::{Group, Server, World, lock},
};

/// Enough for several elections on a host.
pub(super) const PROMPTLY: Duration = Duration::from_secs(20);
/// An idle group on a host sleeps after this time.
pub(super) const FALL_ASLEEP: Duration = Duration::from_secs(15);
/// A group of one replica that a trial creates on a host. The ending deletes it.
pub(super) const SPARE_GROUP: u64 = FIRST_SCRATCH;
pub(super) const HOLD: &str = "trial";

/// Evaluates an expression with the site's node, inside its process. The expression and the
/// returned future yield a `Result<_, String>`.
macro_rules! on_node {
    ($site:expr, $node:ident => $body:expr) => {{
        let group = $site.group.id;
        $crate::operator::on_server($site.server, move |program| async move {
            match &program.replica(group).ok_or("its node is down")?.node {
                $crate::engine::AnyNode::Memory($node) => Box::pin(async { $body }).await,
                $crate::engine::AnyNode::Redb($node) => Box::pin(async { $body }).await,
                _ => unreachable!("a trial needs a key-value engine"),
            }
        })
    }};
}

/// Converts an error for [`on_server`].
pub(super) fn text(error: impl ToString) -> String {
    error.to_string()
}

/// One group on one server.
#[derive(Clone, Copy)]
pub(super) struct Site {
    pub(super) world: &'static World,
    pub(super) group: &'static Group,
    pub(super) server: &'static Server,
}

impl Site {
    /// The same group on each server that runs it.
    pub(super) fn members(self) -> Vec<Self> {
        let on = |index: usize| Self { server: &self.world.servers[index], ..self };
        self.group.servers().into_iter().map(on).collect()
    }

    /// Requires that a step succeeds [promptly](PROMPTLY).
    pub(super) async fn promptly<T, F>(self, step: &str, attempt: impl FnMut() -> F) -> T
    where
        F: Future<Output = Result<T, String>>,
    {
        let step = format!("{step} (group {} on {})", self.group.id, self.server.name);
        persist_within(PROMPTLY, &step, attempt).await
    }

    /// Makes one recorded write to the group, through the console.
    pub(super) async fn try_write(self, length: usize) -> Result<(), String> {
        let Self { world, group, .. } = self;
        let write = move |program: Arc<ClientProgram>| async move {
            let mut caller = Caller { world, group, rng: Rng::with_seed(world.unique().into()) };
            let op = Op::Set(caller.key(), Some(world.new_value(length)));
            let client = program.of(group.id);
            let limit = world.plan.settings.command_timeout();
            caller.command(op, limit, client.command(op.command())).await.error.map(text)
        };
        match world.console.program.run(write).await.expect("it never ends") {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Requires that `count` small writes succeed, one after the other.
    pub(super) async fn write(self, count: usize) {
        for _ in 0..count {
            self.promptly("write", || self.try_write(100)).await;
        }
    }

    /// A unique command for a key that no check reads.
    pub(super) fn unread_put(self, key: &str, length: usize) -> Command {
        // `Value::encode` is too slow for large values in an unoptimised build.
        let mut value = vec![b'x'; length];
        value[..4].copy_from_slice(&self.world.unique().to_be_bytes());
        Command::put(key, value)
    }

    /// Writes a key that no check reads. The site's node must be the sole voter.
    pub(super) async fn put(self, key: &'static str, length: usize) {
        let attempt = || {
            let command = self.unread_put(key, length);
            // The leader can change between two attempts.
            on_node!(self.leader(), node => node.command(command).await.map(drop).map_err(text))
        };
        self.promptly("write a large value", attempt).await;
    }

    /// A cursor after all acknowledged writes.
    pub(super) async fn cursor(self) -> Cursor {
        let read = || {
            on_node!(self, node => {
                node.read(Consistency::Linearizable, |_| node.cursor()).await.map_err(text)
            })
        };
        self.promptly("read", read).await
    }

    pub(super) async fn try_snapshot(self) -> Result<(), String> {
        on_node!(self, node => node.snapshot().await.map(drop).map_err(text)).await
    }

    /// This need not be prompt, because a cancelled backup keeps its snapshot for a while.
    pub(super) async fn snapshot(self) {
        persist(&format!("take a snapshot on {}", self.server.name), || self.try_snapshot()).await;
    }

    /// Holds the feed after all acknowledged writes. Returns the hold's own cursor.
    pub(super) async fn hold_feed(self) -> Cursor {
        // A compaction may pass the cursor before the hold exists, so each attempt reads a new one.
        let attempt = || async {
            let cursor = self.cursor().await;
            self.try_move_hold(cursor).await.map(|()| cursor)
        };
        let requested = self.promptly("hold the feed", attempt).await;

        let attempt = || on_node!(self, node => node.feed_holds().await.map_err(text));
        let holds = self.promptly("read the holds", attempt).await;
        let Some(&held) = holds.get(HOLD) else { fail!(Holds, "a new hold does not exist") };
        // A new hold may be ahead of the requested cursor, but only by entries without a command.
        let skipped = requested.index().0 + 1..held.index().0 + 1;
        lock(&self.group.instance().log).record_passed(skipped);
        held
    }

    pub(super) async fn try_move_hold(self, cursor: Cursor) -> Result<(), String> {
        on_node!(self, node => node.hold_feed(HOLD, cursor).await.map_err(text)).await
    }

    /// Also fails if a full volume has skipped the advance.
    pub(super) async fn try_store_hold(self, cursor: Cursor) -> Result<(), String> {
        self.try_move_hold(cursor).await?;
        let holds = on_node!(self, node => node.feed_holds().await.map_err(text)).await?;
        let has_moved = holds.get(HOLD).is_some_and(|held| held.index() >= cursor.index());
        if has_moved { Ok(()) } else { Err(format!("the hold is still before {cursor}")) }
    }

    pub(super) async fn release_feed(self) {
        self.release(HOLD).await;
    }

    /// Releases the workload's hold, which would keep the log from being compacted.
    pub(super) async fn release_outbox(self) {
        let instance = self.group.instance();
        lock(&instance.outbox).may_be_released = true;
        lock(&instance.outbox).is_closed = true;
        self.release(feed::HOLD).await;
    }

    async fn release(self, name: &'static str) {
        let attempt = || on_node!(self, node => node.release_feed(name).await.map_err(text));
        self.promptly("release a hold", attempt).await;
    }

    /// Reads and checks the feed between two cursors.
    pub(super) async fn read_feed(self, from: Cursor, through: Cursor) -> Result<(), String> {
        let instance = self.group.instance();
        let Index(end) = through.index();
        on_node!(self, node => {
            let mut feed = node.feed_from(from).await.map_err(text)?;
            read_through(&mut feed, &instance, end, PROMPTLY).await.map_err(text)?;
            let reached = feed.cursor();
            if reached.index().0 >= end { Ok(()) } else { Err(format!("it ends at {reached}")) }
        })
        .await
    }

    pub(super) async fn is_serving(self) -> bool {
        let group = self.group.id;
        let ask = move |program: Arc<ServerProgram>| async move { program.is_serving(group) };
        self.server.program.run(ask).await == Some(true)
    }

    pub(super) async fn wait_until_serving(self) {
        let attempt = || async {
            if self.is_serving().await { Ok(()) } else { Err("it is not ready".to_owned()) }
        };
        self.promptly("serve", attempt).await;
    }

    /// Stops the server's program gracefully, and waits until the node runs again.
    pub(super) async fn restart(self) {
        hold(self.server).await;
        release(self.server);
        self.wait_until_running().await;
    }

    pub(super) async fn wait_until_running(self) {
        self.promptly("start", || on_node!(self, _node => Ok(()))).await;
    }

    /// Creates the [`SPARE_GROUP`] with one key. Its node stays running only if `keeps_running`.
    pub(super) async fn create_spare_group(self, key: &'static str, keeps_running: bool) {
        let create = move |program: Arc<ServerProgram>| async move {
            let host = program.host.as_ref().expect("the plan has hosts");
            let builder = host.group(SPARE_GROUP).state_machine(Ledger::default());
            let node = builder.bootstrap().start().await.map_err(text)?;
            node.ready().await.map_err(text)?;
            node.command(Command::put(key, "spare")).await.map_err(text)?;
            if keeps_running {
                // Dropping the last handle would stop the node.
                tokio::spawn(async move { node.stopped().await });
                return Ok(());
            }
            node.stop().await.map_err(text)
        };
        self.promptly("create a spare group", || on_server(self.server, create)).await;
    }

    pub(super) async fn try_delete_spare_group(self) -> Result<(), String> {
        let delete = |program: Arc<ServerProgram>| async move {
            let host = program.host.as_ref().expect("the plan has hosts");
            host.force_delete(SPARE_GROUP).await.map_err(text)
        };
        on_server(self.server, delete).await
    }

    /// The directory of the replica's snapshots.
    pub(super) async fn directory(self) -> std::path::PathBuf {
        let group = self.group.id;
        let ask = move |program: Arc<ServerProgram>| async move { Ok(program.directory(group)) };
        self.promptly("find the directory", || on_server(self.server, ask)).await
    }
}
