//! Identifies this build, for `--version`, the metric `process_build_info` and measurements.

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The version, the commit and the newest formats that this build writes.
pub(crate) fn labels() -> [(&'static str, String); 6] {
    [
        ("version", VERSION.to_owned()),
        ("commit", skiff_console::COMMIT.to_owned()),
        ("disk_format", skiff_wal::FORMAT.to_string()),
        ("snapshot_format", skiff_wal::SNAPSHOT_FORMAT.to_string()),
        ("wire_format", skiff::tcp::WIRE_FORMATS.end().to_string()),
        ("feature_level", skiff::FEATURE_LEVEL.to_string()),
    ]
}

pub(crate) fn line() -> String {
    let [_, details @ ..] = labels().map(|(name, value)| name.replace('_', " ") + " " + &value);
    format!("{VERSION} ({})", details.join(", "))
}

/// The caveat of the commands that print a rate, unless this build is optimised.
pub(crate) fn speed_caveat() -> Option<&'static str> {
    let caveat = "note: this build is unoptimised, and several times slower than a release build\n\
                  to measure speed, run: cargo run --release -p skiff-cli -- bench --durable";
    (!skiff_console::IS_OPTIMISED).then_some(caveat)
}
