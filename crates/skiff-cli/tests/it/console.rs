//! The parsers and escapes of `skiff-console`, which has no test binary of its own.

use std::time::Duration;

use skiff_console::{
    duration::parse,
    log_filter::{Profile, check_filter, directives},
    output::{escape, escape_json, escaped, quoted},
};

#[test]
fn durations_parse_in_common_notations() {
    for (text, millis) in [
        ("500ms", 500),
        ("3s", 3000),
        ("2m", 120_000),
        ("7", 7000),
        ("0.5", 500),
        ("0.5s", 500),
        ("1e3", 1_000_000),
        ("1.5m", 90_000),
        ("1h", 3_600_000),
        ("1.5h", 5_400_000),
        ("1m30s", 90_000),
        (" 1 min 30 s\r", 90_000),
        ("2000µs", 2),
        ("30d", 30 * 86_400_000),
    ] {
        assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
    }
}

#[test]
fn invalid_duration_error_states_the_cause() {
    let sum_of_short_terms = format!("{}84542046090y19767615s1000ms", "50000000000y".repeat(10));
    for (reason, texts) in [
        (
            "use a form such as",
            &["", "s", "nan", "NaNs", "inf", "ten", "1m30", "1 30s", "1,5s", "1h-5m"][..],
        ),
        ("use a form such as", &[".", ".5s", "+2.s", "1e3ms", "1 .5s", "1. 5s", "1.5 5s"]),
        ("greater than zero", &["0", "0ms", "0h", "-0", "-1s", "-1h", "1e-12"]),
        (
            "it is too long",
            &["1e400", "1e19", "99999999999999999999h", "18446744073709551615s1000ms"],
        ),
        // Each of these adds up to exactly 2^64 seconds.
        ("it is too long", &["584542046090y19767615s1000ms", &sum_of_short_terms]),
        ("too precise", &["0.0000000001s"]),
        ("ambiguous", &["5M", "1h 5 M 3s"]),
    ] {
        for text in texts {
            assert!(parse(text).unwrap_err().contains(reason), "{text}: {:?}", parse(text));
        }
    }
}

#[test]
fn log_levels_parse_in_common_spellings() {
    for (text, expected) in [
        ("", "warn"),
        (" \r", "warn"),
        ("WARNING", "warn"),
        ("Info\r", "info"),
        ("fatal", "error"),
        ("4", "debug"),
        ("skiff_tcp", "warn,skiff_tcp"),
        ("skiff_tcp=DEBUG", "warn,skiff_tcp=debug"),
        ("skiff_tcp = Warning, info,", "info,skiff_tcp=warn"),
        ("off,[node{term=2}]", "off,[node{term=2}]"),
    ] {
        assert_eq!(directives(text, Profile::Client).unwrap().join(","), expected);
        assert!(check_filter(text).is_ok(), "{text}");
    }
}

#[test]
fn unknown_words_are_refused() {
    for text in ["verbose", "inf", "true", "6", "info,debgu", "skiff_tcp=loud", "a=", "[=info"] {
        assert!(check_filter(text).unwrap_err().contains(text), "{text}");
    }
}

#[test]
fn a_server_logs_admin_requests_by_default() {
    let filter = |text| directives(text, Profile::Server).unwrap().join(",");
    assert_eq!(filter(""), "warn,skiff::audit=info");
    assert_eq!(filter("skiff::audit=off"), "warn,skiff::audit=off");
    assert_eq!(filter("error"), "error");
}

#[test]
fn the_simulator_is_silent_by_default() {
    let filter = |text| directives(text, Profile::Simulator).unwrap().join(",");
    assert_eq!([filter(""), filter("warn"), filter("info")], ["off", "off", "info"]);
}

#[test]
fn remote_text_cannot_control_a_terminal_or_a_shell() {
    assert_eq!(escaped("é\x1b[2J\n\u{202e}"), r"é\u{1b}[2J\n\u{202e}");
    assert_eq!(quoted("a.test:1,b:2"), "a.test:1,b:2");
    #[cfg(unix)]
    assert_eq!(quoted("it's $(x)"), r"'it'\''s $(x)'");
}

#[test]
fn control_characters_and_binary_data_become_text() {
    assert_eq!(escaped("é\r\n\u{1b}[2J\u{9b}\"\\"), r#"é\r\n\u{1b}[2J\u{9b}"\"#);
    assert_eq!(escape(b"a\n\xff\x9b\0", &['\n']), "a\n\\xff\\x9b\\0");
}

#[test]
fn escaped_json_has_the_same_value() {
    let text = "\u{1b}\u{7f}\u{9b}é";
    let json = escape_json(&serde_json::to_string(text).unwrap());
    assert!(!json.contains(char::is_control), "{json:?}");
    assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
}

#[test]
fn windows_paths_get_double_quotation_marks_unless_powershell_would_expand_them() {
    use skiff_console::output::quoted_for_windows;

    assert_eq!(quoted_for_windows(r"C:\Zoë's data"), r#""C:\Zoë's data""#);
    assert_eq!(quoted_for_windows(r"C:\my data\"), r#""C:\my data\\""#);
    assert_eq!(quoted_for_windows("it's $(x)"), "'it''s $(x)'");
}
