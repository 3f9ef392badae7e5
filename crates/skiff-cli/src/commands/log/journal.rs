//! `skiff log verify` on a host's directory: names the groups that corruption affects.

use std::path::Path;

use serde_json::json;
use skiff::{Standing, disk::journal::Inspection};

use crate::{
    commands::hosts::list,
    error::Failure,
    output::{self, escaped, text::count},
};

pub(super) fn verify(host: &Inspection, dir: &Path, json: bool) -> Result<(), Failure> {
    let (mut groups, mut repair, mut rejoin) = (Vec::new(), Vec::new(), Vec::new());
    for stored in host.groups() {
        groups.push(stored.group);
        if stored.standing == Standing::Lost {
            rejoin.push(stored.group);
        } else if !host.log(stored.group).map_err(Failure::store)?.holes.is_empty() {
            repair.push(stored.group);
        }
    }
    let affected = repair.len() + rejoin.len();
    if json {
        output::json(&json!({
            "sound": affected == 0, "groups": groups, "repair": repair, "rejoin": rejoin,
            "remarks": host.remarks(),
        }))?;
    } else {
        let (intact, all) = (groups.len() - affected, count(groups.len(), "group"));
        output::line(format_args!("{}: the logs of {intact} of {all} are intact", dir.display()));
        for (groups, action) in
            [(repair, "fetch entries from other members"), (rejoin, "rejoin as new nodes")]
        {
            if let Some(groups) = list(groups.into_iter()) {
                output::line(format_args!("  these groups will {action}: {groups}"));
            }
        }
        host.remarks()
            .iter()
            .for_each(|remark| output::line(format_args!("  {}", escaped(remark))));
    }
    match affected {
        0 => Ok(()),
        _ => Err(Failure::corrupt(format!(
            "corruption affects {}; save those that have no other replica, then start the host to \
             repair the rest",
            count(affected, "group")
        ))),
    }
}
