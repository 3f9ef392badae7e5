//! The trial of reads on a follower whose messages from the leader are delayed.
//!
//! One read waits at the follower while the other members acknowledge a write. A second read then
//! arrives, and must see that write, although the first need not. The ending checks the history.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    connection::Connection,
    ending::{connect, serve_clients},
    registers::perform,
};
use crate::{
    checks::Op,
    engine::{KEYS, Key},
    world::World,
};

/// Enough for a request to reach the leader through a follower, on the slowest network of a plan.
const REQUEST_DELAY: Duration = Duration::from_millis(30);

pub(crate) async fn read_on_delayed_follower(world: &'static World) {
    for key in 0..KEYS {
        // This also connects the console, logs it in, and ends any alarm.
        serve_clients(world, std::slice::from_ref(&world.console)).await;
        let round = move |program| Box::pin(overlap_reads(connect(program), key));
        world.console.program.run(round).await;
    }
}

async fn overlap_reads(mut writer: Connection, key: Key) {
    let world = writer.world;
    let group = &world.groups[&1];
    writer.server = group.leader();
    let mut followers = group.servers();
    followers.retain(|server| *server != writer.server);
    let mut reader = writer.fork();
    reader.server = writer.rng.choice(followers).expect("the plan has several voters");
    let leader = world.servers[writer.server].machine;
    let follower = world.servers[reader.server].machine;

    leader.block(follower);
    let early_read = perform(&reader, Op::Read(key));
    let write_and_read = async {
        sleep(REQUEST_DELAY).await;
        let written = perform(&writer, Op::Set(key, Some(world.new_value(8)))).await;
        let deliver = async {
            sleep(REQUEST_DELAY).await;
            leader.unblock(follower);
        };
        let (late_read, ()) = tokio::join!(perform(&reader, Op::Read(key)), deliver);
        written.and(late_read)
    };
    let (early, late) = tokio::join!(early_read, write_and_read);
    note!("the reads on a delayed follower: {:?}", early.and(late));
}
