//! Partitions and delays.

use crate::{
    plan::{Action, Cut, Fault},
    world::{cluster::Cluster, network::Pair, queue::Event},
};

pub(super) fn inject(cluster: &mut Cluster<'_>, number: usize, action: Action) -> bool {
    let now = cluster.cx.now();
    let count = cluster.nodes.len();
    match action {
        Action::Fault(Fault::Cut { cut, reset, nanos }) => {
            let routes = blocked_routes(cluster, cut);
            let cx = &mut cluster.cx;
            cx.reached.cuts += 1;
            cx.trace(0, || format!("partition: {routes:?}"));
            if reset {
                routes.iter().for_each(|&(from, to)| cx.network.reset(&mut cx.queue, from, to));
            }
            cx.network.partition(Some(number), routes);
            cx.queue.after(nanos, 0, Event::ActionEnds(number));
        }
        Action::Fault(Fault::Clog { from, to, nanos }) => {
            cluster.cx.network.clog(from % count, to % count, now.saturating_add(nanos));
        }
        Action::Fault(Fault::LateAnswers { who, nanos }) => {
            // The replies arrive late, and the node cannot reach its peers for longer still. A
            // deposed leader must not take those replies as proof that it leads.
            let node = cluster.find(who);
            let routes = blocked_routes(cluster, Cut::Outbound(who));
            let cx = &mut cluster.cx;
            let until = now.saturating_add(nanos);
            cx.reached.late_answers += 1;
            cx.trace(node, || "incoming messages are delayed, outgoing messages are lost".into());
            routes.iter().for_each(|(_, peer)| cx.network.clog(*peer, node, until));
            cx.network.partition(Some(number), routes);
            cx.queue.after(nanos.saturating_mul(3), 0, Event::ActionEnds(number));
        }
        _ => return false,
    }
    true
}

pub(super) fn end(cluster: &mut Cluster<'_>, number: usize) {
    cluster.cx.network.end_partition(Some(number));
}

/// The sender and receiver pairs that a partition of this shape blocks.
pub(crate) fn blocked_routes(cluster: &Cluster<'_>, shape: Cut) -> Vec<Pair> {
    let count = cluster.nodes.len();
    let select = |is_blocked: &dyn Fn(usize, usize) -> bool| {
        let all = cluster.all().flat_map(|from| cluster.all().map(move |to| (from, to)));
        all.filter(|&(from, to)| from != to && is_blocked(from, to)).collect()
    };
    let crosses = |sides: u64, from: usize, to: usize| sides >> from & 1 != sides >> to & 1;
    match shape {
        Cut::Isolate(target) => select(&|from, to| [from, to].contains(&cluster.find(target))),
        Cut::Outbound(target) => select(&|from, _| from == cluster.find(target)),
        Cut::Inbound(target) => select(&|_, to| to == cluster.find(target)),
        Cut::Split(sides) => select(&|from, to| crosses(sides, from, to)),
        Cut::Bridge { node, sides } => {
            select(&|from, to| from != node && to != node && crosses(sides, from, to))
        }
        Cut::Ring => select(&|from, to| (from + 1) % count != to && (to + 1) % count != from),
        Cut::Way { from, to } => vec![(from % count, to % count)],
        Cut::Pair { one, other } => {
            vec![(one % count, other % count), (other % count, one % count)]
        }
    }
}
