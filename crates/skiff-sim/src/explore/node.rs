//! The numbers, IDs and names of the three nodes.

use skiff_replica::core::NodeId;

/// One of the three nodes.
pub(super) type Node = u8;

/// The number of nodes.
pub(super) const NODES: usize = 3;

/// All nodes.
pub(super) const ALL: [Node; NODES] = [0, 1, 2];

/// Returns the ID of a node.
pub(super) fn id(node: Node) -> NodeId {
    NodeId(u128::from(node) + 1)
}

/// Returns the node with this ID. Only three IDs exist.
pub(super) fn node(id: NodeId) -> Node {
    match id.0 {
        1 => 0,
        2 => 1,
        _ => 2,
    }
}

/// The name of a node in a trace.
pub(super) fn name(node: Node) -> String {
    format!("n{}", u32::from(node) + 1)
}
