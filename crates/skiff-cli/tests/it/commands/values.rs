//! Compare-and-set, exact values, and quiet writes.

use std::fs;

use super::Shell;

#[test]
fn compare_and_set_writes_only_if_its_condition_holds() {
    let shell = Shell::new();
    let _node = shell.serve("n", &["--bootstrap"]);
    shell.fails("client cas k 1 --expect ''", 7, "does not exist");
    assert_eq!(shell.stdout("client cas k -1 --absent"), "");
    assert_eq!(shell.run("client cas k 2 --absent", 7).0, "-1\n");
    assert_eq!(shell.run("client cas k 2 --expect 0 --quiet", 7).0, "");
    let json = |script, code| -> serde_json::Value {
        serde_json::from_str(&shell.run(script, code).0).unwrap()
    };
    assert_eq!(
        json("client cas k --delete --expect 0 --json", 7),
        serde_json::json!({ "key": "k", "applied": false, "current": "-1" })
    );
    assert_eq!(
        json("printf 'a\\0\\n' | client cas k - --expect -1 --json", 0),
        serde_json::json!({ "key": "k", "applied": true, "previous": "-1" })
    );
    shell.stdout("printf b | client cas k - --expect-file <(printf 'a\\0\\n')");
    shell.stdout("printf b | client cas k --delete --expect -");
    shell.run("client get k", 3);
}

#[test]
fn one_of_several_concurrent_claims_wins() {
    let shell = Shell::new();
    let _node = shell.serve("n", &["--bootstrap"]);
    let claim = "client cas lock $n --absent --quiet && echo $n || test $? = 7";
    let winners = shell.stdout(&format!("for n in 1 2 3 4; do ({claim}) & done; wait"));
    assert_eq!(winners, shell.stdout("client get lock"));
}

#[test]
fn invalid_writes_are_refused_without_a_cluster() {
    let shell = Shell::new();
    for (script, message) in [
        ("skiff cas k v", "--expect"),
        ("skiff cas k --absent", "--delete"),
        ("skiff cas k --delete --absent", "cannot be used with"),
        ("skiff cas k v --absent --expect v", "cannot be used with"),
        ("skiff cas k --delte --expect v", "unexpected argument"),
        ("skiff cas k - --expect -", "only one value"),
        ("skiff cas k - --expect-file /dev/stdin", "only one value"),
        ("skiff cas '' v --absent", "the key is empty"),
        ("skiff cas k v --expect-file /dev/zero", "expected value has more than 1048576 bytes"),
        ("skiff put k - < /dev/zero", "the value has more than 1048576 bytes"),
    ] {
        shell.fails(script, 2, message);
    }
}

#[test]
fn values_are_exact_in_pipes_and_escaped_on_a_terminal() {
    let shell = Shell::new();
    let _node = shell.serve("n", &["--bootstrap"]);
    fs::write(shell.path("value"), b"\x1b]0;title\x07\xff\xc2\x9b\0\n").unwrap();
    shell.stdout("client put k - < value; client get k --raw | cmp - value");
    assert_eq!(shell.run("client put k - --quiet < value", 0), Default::default());
    #[cfg(target_os = "linux")]
    if super::has_terminal() {
        for command in ["get k", "get k --raw", "list", "put k - < value"] {
            let shown = shell.on_terminal(&format!("skiff {command} --timeout 30s"), 0);
            assert!(shown.contains(r"\u{1b}]0;title\u{7}"), "{command}: {shown:?}");
            assert!(!shown.contains(['\u{1b}', '\u{9b}']), "{command}: {shown:?}");
        }
    }
    assert_eq!(shell.run("client delete k --quiet", 0), Default::default());
    assert_eq!(shell.run("client get k --raw", 3).0, "");
}
