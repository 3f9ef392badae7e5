//! Runs `skiff serve` under etcd's command line, when started as `etcd` or `skiff etcd`.
//!
//! There is no second server. etcd's settings become options of `skiff serve` in three steps:
//!
//! 1. `arguments` reads the flags and variables, or `file` reads the YAML file, into one `Input`.
//!    `table` gives each flag its class, and each value remembers where the user wrote it.
//! 2. `stored` looks at the data directory, because etcd ignores the `initial-*` settings once a
//!    directory belongs to a member. `directory` reads etcd's own files there, for an import.
//!    Before a start, `relocation` and `recovery` may change what is stored.
//! 3. `translate`, a pure function of both, returns the options and the messages for the log.
//!
//! For example, `ETCD_QUOTA_BACKEND_BYTES=4096 etcd -name a` gives `--etcd-quota=4096B`, `--id=a`
//! and `--data-dir=a.etcd/member/skiff`, among others. The options count as flags of `skiff serve`, so `SKIFF_*`
//! variables can set the remaining options, but cannot undo an etcd setting.

mod arguments;
mod bitnami;
mod clients;
mod directory;
mod discovery;
mod file;
mod input;
mod limits;
mod peers;
mod recovery;
mod relocation;
mod running;
mod stored;
mod table;
#[cfg(test)]
mod tests;
mod translate;
mod translation;
mod url;
mod value;
mod yaml;

use std::{
    env,
    ffi::OsString,
    path::{Path, PathBuf},
};

use skiff::{Tls, tcp::bind::is_dual_stack};

pub(crate) use self::running::EtcdMode;
use self::{
    arguments::Request,
    directory::Found,
    input::Input,
    stored::Stored,
    table::{Class, TABLE},
    translation::Translation,
    value::Value,
};
use crate::{
    config::{self, Config, Flags, Source},
    error::Failure,
    etcd_layout::Layout,
    logging,
    machine::Machine,
    output, version,
};

/// The version that the etcd port reports. A process test compares the two.
const ETCD_VERSION: &str = "3.5.30";

const USAGE: &str = "\
Run a Skiff node with etcd's flags, ETCD_* variables or YAML file

Usage: etcd [FLAGS]
       skiff etcd [FLAGS]

  --check-config  Print the resulting options of `skiff serve`, and exit
  --rejoin        If this member was removed or has diverged, rejoin as a new node
  --no-bootstrap  The same as --initial-cluster-state existing
  --version       Print the version
  -h, --help      Print this help

SKIFF_* variables set the other options in `skiff serve --help`.

Example:
  skiff etcd --name a --data-dir a.etcd --listen-client-urls http://127.0.0.1:2379";

/// The arguments for etcd, if the whole command line `words` selects this mode.
pub(crate) fn select(words: &[OsString]) -> Option<&[OsString]> {
    let is_etcd = |program: &OsString| {
        let name = Path::new(program).file_name().unwrap_or_default();
        name.eq_ignore_ascii_case("etcd") || name.eq_ignore_ascii_case("etcd.exe")
    };
    match words {
        [program, rest @ ..] if is_etcd(program) => Some(rest),
        [_, command, rest @ ..] if command == "etcd" => Some(rest),
        _ => None,
    }
}

/// Returns the flags for `skiff serve`, and logs them. `None` if `words` only ask for the help or
/// the version, which is then printed.
pub(crate) async fn prepare(words: &[OsString]) -> Result<Option<(Flags, EtcdMode)>, Failure> {
    match arguments::parse(words)? {
        Request::Run(input) => return load(input).await.map(Some),
        Request::Help => print_help(),
        Request::Version => {
            output::line(format_args!("etcd Version: {ETCD_VERSION}"));
            output::line(format_args!("Skiff Version: {}", version::line()));
        }
    }
    Ok(None)
}

async fn load(mut input: Input) -> Result<(Flags, EtcdMode), Failure> {
    arguments::add_variables(&mut input, env::vars_os())?;
    if let Some(path) = input.get("config-file").map(|path| path.text.clone()) {
        let path = Path::new(&path);
        input = file::replace(input, path, &config::read_text(path)?)?;
    }
    if env::var_os(bitnami::VARIABLE).is_some() {
        bitnami::choose_directory(&mut input, Path::new("/"));
        bitnami::check_listeners(&mut input);
    }
    if input.waits {
        let state = Value::new("existing", Source::Flag("no-bootstrap".to_owned()));
        input.values.insert("initial-cluster-state", state);
    }
    input.is_dual_stack = is_dual_stack();
    let layout = Layout(input.data_dir().text.into());
    // An import may take long, so a mistake in the settings is reported first.
    let read = if relocation::is_urgent(&layout) { relocated } else { Plan::read };
    let plan = read(&input, &layout)?;
    logging::set_format(plan.flags.log_format());

    let initial_peers = peers::initial_addresses(&input);
    let wal_dir = input.get("wal-dir").map(|dir| Path::new(&dir.text));
    let waiting_in = stored::cluster_of_waiting_node(&plan.store);
    // A node that has lost its identity still has its snapshots.
    let has_store =
        plan.is_used || (waiting_in.is_none() && Machine::of_directory(&plan.store).is_some());
    let import = directory::find(&layout, wal_dir, has_store)?;
    if let Some(found) = &import {
        check_import(found, &input, &plan.flags, &layout)?;
        peers::adopt_members(&mut input, &found.content)?;
        // etcd's members may have URLs that are of no use here.
        Plan::read(&input, &layout)?;
    }

    let mut plan = relocated(&input, &layout)?;
    if let Some(flag) = input.enabled("force-new-cluster")?.filter(|_| has_store && !input.is_check)
    {
        recovery::force_new_cluster(flag, &plan.store, peer_tls(&plan.flags)?)?;
        plan = Plan::read(&input, &layout)?;
    }
    let Plan { mut translation, flags, is_used, .. } = plan;
    if let Some(found) = &import {
        let summary = found.content.import.store.summary();
        // The advice for an empty directory would mislead here.
        translation.notes.clear();
        translation.notes.push(format!(
            "importing etcd's data, with {} keys at revision {}",
            summary.keys, summary.revision
        ));
    } else if !is_used && peers::joins(&input) && !input.is_check {
        // A node that has waited before has stored the name that it learned then.
        if let Some(name) = ask_members(&flags, &initial_peers).await.or(waiting_in) {
            translation.set("cluster", Value::new(&name, Source::Implied("the existing cluster")));
        }
    }
    let flags = flags_of(&translation)?;
    report(translation, &flags, input.is_check);
    Ok((flags, EtcdMode::new(layout, import, initial_peers)))
}

/// The options that follow from the settings and from the data directory as it is now.
struct Plan {
    /// The directory that has the store.
    store: PathBuf,
    /// Whether that store belongs to a cluster.
    is_used: bool,
    translation: Translation,
    flags: Flags,
}

impl Plan {
    fn read(input: &Input, layout: &Layout) -> Result<Self, Failure> {
        let store = relocation::current_store(layout)?;
        let stored = Stored::read(input, &store);
        let mut translation = translate::translate(input, stored.as_ref())?;
        translation.set("data-dir", input.data_dir().with(store.display()));
        let flags = flags_of(&translation)?;
        Ok(Self { store, is_used: stored.is_some(), translation, flags })
    }
}

/// The plan once the store is below `member/`. A check of the settings changes nothing.
fn relocated(input: &Input, layout: &Layout) -> Result<Plan, Failure> {
    if !input.is_check {
        relocation::relocate(layout)?;
    }
    Plan::read(input, layout)
}

/// Refuses an import that would end in a cluster which the settings do not mean.
fn check_import(
    found: &Found,
    input: &Input,
    flags: &Flags,
    layout: &Layout,
) -> Result<(), Failure> {
    if let Some(flag) = input.enabled("force-new-cluster")?
        && !found.content.other_voters.is_empty()
    {
        let reason = format!(
            "it has other voters, which {} would drop; start etcd once with that setting, or restore \
             a snapshot with only this member",
            flag.name()
        );
        return Err(directory::refusal(layout, reason));
    }
    let used = found.content.import.store.used_bytes();
    let quota = Config::load(flags)?.args.etcd.quota();
    if used >= quota {
        // From four fifths on, a node warns.
        let needed = (used + used / 2).next_multiple_of(1 << 20);
        let reason = format!(
            "Skiff counts the data as {used} bytes, so the quota of {quota} would refuse every \
             write; set --quota-backend-bytes={needed} or more on every member, or compact etcd's \
             history first"
        );
        return Err(directory::refusal(layout, reason));
    }
    Ok(())
}

fn flags_of(translation: &Translation) -> Result<Flags, Failure> {
    let mut flags = Flags::default();
    for (key, value) in &translation.options {
        flags.set(key, &value.text, value.source.clone())?;
    }
    Ok(flags)
}

/// The name of the cluster that runs at `addresses`. Invalid options are left for the start to report.
async fn ask_members(flags: &Flags, addresses: &[String]) -> Option<String> {
    if addresses.is_empty() {
        return None;
    }
    discovery::cluster_name(addresses, peer_tls(flags).ok()?).await
}

/// The credentials with which this node connects to other members.
fn peer_tls(flags: &Flags) -> Result<Option<Tls>, Failure> {
    let args = Config::load(flags)?.args;
    args.peer_files.is_set().then(|| args.peer_files.client_tls(&args.cluster)).transpose()
}

fn report(
    Translation { options, mut warnings, notes }: Translation,
    flags: &Flags,
    is_check: bool,
) {
    for variable in flags.overridden_variables() {
        warnings.push(format!("ignoring {variable}, because etcd's settings decide that option"));
    }
    warnings.iter().for_each(logging::warning);
    // The check prints all options by itself, as a file for `skiff serve`.
    if !is_check {
        logging::status("Skiff runs in place of etcd, with these options of `skiff serve`:");
        for (key, value) in &options {
            logging::status(format_args!("  --{key} = {} ({})", value.text, value.origin()));
        }
        notes.iter().for_each(logging::status);
    }
}

fn print_help() {
    output::line(USAGE);
    let mut heading = "";
    for row in TABLE {
        if heading != row.class.heading() {
            heading = row.class.heading();
            output::line(format_args!("\n{heading}:"));
        }
        for flag in row.flags() {
            output::line(format_args!("  --{}", flag.name));
        }
        let lead = if row.class == Class::Translated { "becomes " } else { "" };
        output::line(format_args!("      {lead}{}", row.text));
    }
}
