//! `--lease` and `--max-stale` of `skiff get` and `skiff list`.

use crate::common::{Cluster, Server, free_address, output_text, skiff};

#[test]
fn lease_and_bounded_reads_see_writes_and_fail_without_a_quorum() {
    let mut cluster = Cluster::new();
    (0..3).for_each(|node| cluster.start_with(node, &["--lease-reads", "10%"]));
    cluster.run_until(&["status"], "holds a read lease for another");
    for (value, mode) in [("1", &["--lease"][..]), ("2", &["--max-stale", "1ms"])] {
        assert!(cluster.run(&["put", "k", value]).status.success());
        assert_eq!(
            output_text(&cluster.run(&[&["get", "k"], mode].concat())),
            format!("{value}\n")
        );
        assert_eq!(output_text(&cluster.run(&[&["list"], mode].concat())), format!("k\t{value}\n"));
    }

    cluster.kill(1);
    cluster.kill(2);
    assert_eq!(output_text(&cluster.run(&["get", "k", "--max-stale", "1h"])), "2\n");
    let fails = |mode: &[&str], reason: &str| {
        let output = skiff(
            &[&["get", "k", "--nodes", &cluster.nodes(), "--timeout", "500ms"], mode].concat(),
        );
        assert_eq!(output.status.code(), Some(1), "{}", output_text(&output));
        assert!(output_text(&output).contains(reason), "{}", output_text(&output));
    };
    fails(&["--max-stale", "1ms"], "that its state is at most 1ms old");
    // Any lease has run out during the previous command.
    fails(&["--lease"], "no leader with a quorum");
}

#[test]
fn a_lease_read_names_the_option_that_the_server_lacks() {
    let address = free_address();
    let mut server = Server::start(&["--dev", "--listen", &address]);
    server.wait_for_line("leads in term");
    let run = |args: &[&str]| skiff(&[args, &["--nodes", &address, "--timeout", "25s"]].concat());
    for command in [&["get", "k", "--lease"][..], &["list", "--lease"]] {
        let output = run(command);
        assert_eq!(output.status.code(), Some(1));
        assert!(
            output_text(&output).contains("`skiff serve --lease-reads 10%`"),
            "{}",
            output_text(&output)
        );
    }
    let status = output_text(&run(&["status"]));
    assert!(!status.contains("lease") && !status.contains("priorit"), "{status}");
}

#[test]
fn conflicting_or_invalid_read_options_are_usage_errors() {
    let nobody = free_address();
    for (options, reason) in [
        (&["--lease", "--local"][..], "cannot be used with"),
        (&["--lease", "--max-stale", "1s"], "cannot be used with"),
        (&["--local", "--max-stale", "1s"], "cannot be used with"),
        (&["--max-stale", "0"], "greater than zero"),
        (&["--max-stale", "soon"], "invalid duration"),
    ] {
        let output = skiff(&[&["get", "k", "--nodes", &nobody], options].concat());
        assert_eq!(output.status.code(), Some(2), "{options:?}");
        assert!(output_text(&output).contains(reason), "{}", output_text(&output));
    }
}
