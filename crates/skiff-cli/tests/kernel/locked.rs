//! Two processes and one directory.

use crate::{history::History, nodes::Nodes};

#[test]
fn directory_lock_rejects_a_second_process_until_the_holder_exits() {
    let history = History::new();
    let mut nodes = Nodes::bootstrapped(1);
    let first = nodes.server(0).pid();
    let mut others = Nodes::new(1);
    others.keep_in(0, nodes.dir(0));
    others.start(0);
    let second = others.server(0);
    second.wait_for_line(&format!(
        "is in use by process {first}; each node needs a directory of its own"
    ));
    assert_eq!(second.ended().code(), Some(1));
    nodes.put(&history, "after").unwrap();
    nodes.check(&history);

    // The lock ends with its process, however that ends.
    nodes.kill(0);
    others.start(0);
    others.leader();
    others.check(&history);
}
