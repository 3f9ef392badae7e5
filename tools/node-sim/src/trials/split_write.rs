//! A burst of commands becomes one write of several batches, for which the log cannot create a
//! segment. The log must refuse that write as a whole, because a partial write would stop the node.

use futures_util::future::join_all;

use super::Site;

pub(super) const SEGMENT_BYTES: u64 = 64 << 10;
/// Together more than the current segment and one that was created ahead of time.
const COMMANDS: usize = 40;
const VALUE_BYTES: usize = 5_000;

pub(super) async fn without_segment(site: Site) {
    let leader = site.leader();
    let commands: Vec<_> = (0..COMMANDS).map(|_| site.unread_put("burst", VALUE_BYTES)).collect();
    leader.exhaust_descriptors();
    let burst = on_node!(leader, node => {
        join_all(commands.into_iter().map(|command| node.command(command))).await;
        Ok(())
    });
    // The commands may fail. The server's own check reports a node that stops.
    let _any_outcome = burst.await;
    leader.return_descriptors();
    site.write(1).await;
}
