//! `skiff serve --priority`, and how `status` and `transfer` report it.

use crate::common::{Cluster, output_text};

#[test]
fn leadership_returns_to_the_voter_with_the_highest_priority() {
    let mut cluster = Cluster::new();
    cluster.start(0);
    cluster.start_with(1, &["--priority", "9"]);
    cluster.start_with(2, &["--priority", "5"]);
    cluster.run_until(&["status"], "`n1` leads 3 voters");
    cluster.run_until(&["status"], "leader priorities: `n1` 9, `n2` 5, `n0` 0\n");

    let note = "note: leadership will move to `n1`, whose priority is higher (9 > 0)";
    cluster.run_until(&["transfer", "--to", "n0"], note);
    cluster.run_until(&["status"], "`n1` leads 3 voters");

    cluster.run_until(&["member", "demote", "n1"], "is now a learner");
    cluster.run_until(&["status"], "`n2` leads 2 voters");
    cluster.run_until(&["status"], "`n1` 9 (not a voter)");
    assert_eq!(output_text(&cluster.run(&["transfer", "--to", "n2"])), "`n2` leads\n");
}
