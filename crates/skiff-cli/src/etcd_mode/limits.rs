//! Translates sizes, counts and timeouts, whose units are implicit in etcd.

use std::time::Duration;

use humantime::format_duration;

use super::{input::Input, translation::Translation, value::Value};
use crate::error::Failure;

/// etcd's own limit, in milliseconds.
const ELECTION_TIMEOUT_MAX: u64 = 50_000;
// The limits of `skiff serve`. A process test checks that it accepts each of them.
const REQUEST_BYTES_MAX: u64 = 29 << 20;
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);

pub(super) fn translate(input: &Input, out: &mut Translation) -> Result<(), Failure> {
    set_timeouts(input, out)?;
    set_sizes(input, out)?;
    set_retention(input, out)?;
    set_progress_interval(input, out)?;
    set_token_ttl(input, out)
}

fn set_timeouts(input: &Input, out: &mut Translation) -> Result<(), Failure> {
    let heartbeat = input.get_or("heartbeat-interval", "100");
    let election = input.get_or("election-timeout", "1000");
    let heartbeat_ms = heartbeat.number()?;
    let election_ms = election.number()?;
    if heartbeat_ms == 0 || election_ms <= heartbeat_ms || election_ms > ELECTION_TIMEOUT_MAX {
        return Err(Failure::usage(format!(
            "the heartbeat interval is {heartbeat_ms} ms ({}) and the election timeout is \
             {election_ms} ms ({}); give a positive interval, and a longer timeout of at most \
             {ELECTION_TIMEOUT_MAX} ms",
            heartbeat.origin(),
            election.origin()
        )));
    }
    out.set("heartbeat-ms", heartbeat.with(heartbeat_ms));
    // etcd draws each timeout from this range too.
    out.set("min-election-timeout-ms", election.with(election_ms));
    out.set("max-election-timeout-ms", election.with(2 * election_ms));
    Ok(())
}

fn set_sizes(input: &Input, out: &mut Translation) -> Result<(), Failure> {
    if let Some(quota) = input.get("quota-backend-bytes") {
        if quota.text.starts_with('-') {
            return Err(quota.error("the store is in memory and needs a quota; give it in bytes"));
        }
        // 0 selects the default, which is the same in Skiff.
        if let bytes @ 1.. = quota.number()? {
            out.set("etcd-quota", quota.with(format_args!("{bytes}B")));
        }
    }
    for (flag, option, limit) in [
        ("max-request-bytes", "etcd-max-request-bytes", REQUEST_BYTES_MAX),
        ("max-txn-ops", "etcd-max-txn-ops", u64::MAX),
    ] {
        let Some(value) = input.get(flag) else { continue };
        let number = value.number()?;
        if number == 0 {
            return Err(value.expected("a positive number"));
        }
        if number > limit {
            out.warn(value, format_args!("using Skiff's maximum of {limit} instead of {number}"));
        }
        out.set(option, value.with(number.min(limit)));
    }
    Ok(())
}

/// A retention of 0 turns automatic compaction off.
fn set_retention(input: &Input, out: &mut Translation) -> Result<(), Failure> {
    let mode = input.get_or("auto-compaction-mode", "periodic");
    let retention = input.get_or("auto-compaction-retention", "0");
    // This flag is a string in etcd, so its number is always decimal.
    let count = retention.text.parse::<u64>().ok();
    match (mode.text.as_str(), count) {
        ("revision", Some(0)) => {}
        ("revision", Some(count)) => {
            out.set("etcd-keep-revisions", retention.with(count));
            // A watcher that reconnects within this time can resume, however busy the store is.
            out.set("etcd-compaction-interval", Value::by_default("5m"));
        }
        ("revision", None) => return Err(retention.expected("a number in the mode `revision`")),
        ("periodic", _) => {
            let age = match count {
                Some(hours) => Duration::from_secs(hours.saturating_mul(3600)),
                None => retention.duration()?,
            };
            if !age.is_zero() {
                out.set("etcd-keep-history", retention.with(format_duration(age)));
            }
        }
        _ => return Err(mode.expected("`periodic` or `revision`")),
    }
    Ok(())
}

fn set_progress_interval(input: &Input, out: &mut Translation) -> Result<(), Failure> {
    let names = ["watch-progress-notify-interval", "experimental-watch-progress-notify-interval"];
    let Some(value) = names.iter().find_map(|flag| input.get(flag)) else { return Ok(()) };
    let wanted = match value.number() {
        // etcd's file gives a duration in nanoseconds.
        Ok(nanos) if value.key.is_some() => Duration::from_nanos(nanos),
        _ => value.duration()?,
    };
    if wanted.is_zero() {
        return Ok(());
    }
    let interval = wanted.clamp(PROGRESS_INTERVAL_MIN, PROGRESS_INTERVAL_MAX);
    if interval != wanted {
        out.warn(value, format_args!("using the limit of {interval:?} instead of {wanted:?}"));
    }
    out.set("etcd-progress-interval", value.with(format_duration(interval)));
    Ok(())
}

fn set_token_ttl(input: &Input, out: &mut Translation) -> Result<(), Failure> {
    if let Some(token) = input.get("auth-token")
        && let Some(text) = token.items().find_map(|option| option.strip_prefix("ttl="))
        && let lifetime = token.with(text).duration()?
        && !lifetime.is_zero()
    {
        // A JWT expires even while it is in use, and no earlier while it is idle.
        out.set("etcd-token-lifetime", token.with(format_duration(lifetime)));
        out.set("etcd-token-ttl", token.with(format_duration(lifetime)));
        return Ok(());
    }
    if let Some(ttl) = input.get("auth-token-ttl")
        && let seconds @ 1.. = ttl.number()?
    {
        out.set("etcd-token-ttl", ttl.with(format_args!("{seconds}s")));
    }
    Ok(())
}
