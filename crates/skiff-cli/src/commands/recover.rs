//! `skiff recover`: a new instance from one survivor's data directory.
//!
//! A recovery discards the other members, so a mistake can lose writes or leave two live clusters.
//! The library plans and executes the recovery. This module adds these steps in between:
//!
//! 1. Check that the state still exists, if the snapshot is only a stub.
//! 2. Print the plan: which entries are kept, and which may be lost.
//! 3. Run the library's check for a living leader early, so that a dry run shows its result too.
//! 4. Ask the operator for confirmation.
//!
//! For example, if two of five nodes survive, `--dry-run` on each prints its last entry. The
//! operator then recovers only the node with the more recent log.

use std::{
    io,
    path::{Path, PathBuf},
};

use clap::Args;
use serde_json::{Value, json};
use skiff::{
    Index,
    recover::{self, Plan, RecoverError, Recovered, Recovery},
};
use skiff_redb::RedbKv;

use crate::{
    commands::{
        init::first_member::{ConfigArgs, Names, NodeCertificate, TlsArgs},
        serve::check::warn_of_other_store,
    },
    config::NodeFile,
    error::Failure,
    etcd_layout::Layout,
    filesystem::KeepOwner,
    group_copy::{GroupCopy, group_dir},
    machine::{Machine, database_file, has_stub, missing_state, only_copy},
    output::{self, NextSteps, Progress},
};

#[derive(Args, Debug)]
pub(crate) struct Recover {
    /// The data directory of a stopped node
    #[arg(conflicts_with = "config", value_parser = crate::etcd_layout::data_dir_parser())]
    dir: PathBuf,
    /// In a host's directory, the group to recover
    #[arg(long, value_parser = crate::parse::group, value_name = "NUMBER", conflicts_with_all = ["id", "cluster", "clear_lost_mark", "clear_superseded_mark"])]
    group: Option<u64>,
    /// Print the plan and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Drop the command at this log index, because it stops the state machine.
    ///
    /// The flag may be repeated.
    #[arg(long, value_delimiter = ',', value_name = "INDEX")]
    skip: Vec<u64>,
    /// Do not ask the other members whether the cluster has a leader
    #[arg(long)]
    force: bool,
    /// The node's name afterwards; needed if IDENTITY is unreadable
    #[arg(long, value_name = "NAME")]
    id: Option<String>,
    /// The cluster's name afterwards; needed if IDENTITY is unreadable
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    tls: TlsArgs,
    #[command(flatten)]
    options: ConfigArgs,
    /// Keep the instance, and only clear the mark of a directory that a peer wrongly reported as a
    /// stale copy
    #[arg(long, conflicts_with_all = ["dry_run", "skip", "force", "id", "cluster"])]
    clear_lost_mark: bool,
    /// Keep the instance, and let the node serve although a recovered or restored instance has
    /// replaced it
    #[arg(long, conflicts_with_all = ["dry_run", "skip", "force", "id", "cluster", "clear_lost_mark"])]
    clear_superseded_mark: bool,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: Recover, node_file: Option<&NodeFile>) -> Result<(), Failure> {
    let _owner = (!args.dry_run && args.group.is_none()).then(|| KeepOwner::of(&args.dir));
    if args.clear_lost_mark {
        let risk =
            "If this directory really is a stale copy, the cluster may lose acknowledged writes.";
        return clear_mark(&args, ("stale-copy", risk), recover::clear_lost_mark);
    }
    if args.clear_superseded_mark {
        let risk = "If clients use both instances, the writes to one of them will be lost.";
        return clear_mark(&args, ("superseded", risk), recover::clear_superseded_mark);
    }
    if let Some(file) = node_file {
        warn_of_other_store(file, &args.dir);
    }
    let certificate = args.tls.node_certificate()?;
    let names = Names::new(args.id.as_deref(), args.cluster.as_deref(), certificate.as_ref())?;
    let report = |plan: &Plan, recovered: Option<&Recovered>| {
        report(&args, certificate.as_ref(), plan, recovered)
    };
    let copy = args.group.map(|group| GroupCopy::of(&args.dir, group)).transpose()?;
    let dir = copy.as_ref().map_or(&*args.dir, |copy| copy.dir.path());
    // Opening the journal keeps the host from starting meanwhile.
    let journal = copy.as_ref().filter(|_| !args.dry_run).map(|copy| copy.open_journal(&args.dir));
    let journal = journal.transpose()?;
    let plan = match with_progress("reading the data", || args.recovery(dir, names).plan()) {
        Err(RecoverError::Interrupted(_)) if !args.dry_run => {
            output::note("finishing an interrupted recovery with its original options");
            let recovered = recover::finish(&args.dir)?;
            return report(&Recovery::new(&args.dir).plan()?, Some(&recovered));
        }
        plan => plan?,
    };
    // The plan covers only the log. Operators compare dry runs to choose a survivor, so it must not
    // promise a state that is gone. A real run checks an existing database when it opens it.
    if (args.dry_run || !database_file(dir).exists())
        && let Some(problem) = missing_state(dir)
    {
        return Err(Failure::failed(format!(
            "{problem}; put the node's current file back, or use another member or a backup"
        )));
    }
    // With `--json`, stdout is for the result, but the operator must still see the plan before
    // confirming it.
    if !args.json {
        output::line(&plan);
    } else if !args.yes && !args.dry_run {
        output::note(&plan);
    }
    // A log that does not continue the snapshot may have followed a stub that is lost.
    let database = database_file(dir);
    let is_cut_off = plan.last == plan.snapshot && !plan.warnings.is_empty();
    let uses_database = only_copy(dir).is_some() || (is_cut_off && database.exists());
    if uses_database && !plan.warnings.is_empty() {
        output::note(format_args!(
            "all writes in {} are kept too; move that file away to recover without it",
            database.display()
        ));
    }
    if !uses_database && has_stub(dir) {
        let files_dir = args.group.map_or_else(|| args.dir.clone(), |it| group_dir(&args.dir, it));
        output::note(format_args!(
            "only the state machine's files ({}) have the state, and this program cannot check \
             them. The recovered node continues with them, so copy them first, and keep the other \
             members' directories until it has started. --skip does not undo an entry that they \
             already contain",
            files_dir.join("machine-*").display()
        ));
    }
    let plan = args.with_check_options(plan)?;
    match plan.check_members() {
        Ok(warnings) => warnings.into_iter().for_each(output::note),
        Err(refusal) if args.dry_run => output::note(Failure::from(refusal)),
        Err(refusal) => return Err(refusal.into()),
    }
    if args.dry_run {
        return report(&plan, None);
    }
    confirm(&args, "The old members must never run again with their current data.")?;
    let mut recovered =
        with_progress("copying the snapshot and the log", || match uses_database {
            true => plan.execute_with(|| RedbKv::open(database)),
            false => plan.execute(),
        })?;
    // So far only the temporary copy is recovered. The import replaces the host's group with it.
    if let Some((journal, group)) = journal.zip(args.group) {
        journal.import(group, dir).map_err(Failure::store)?;
        recovered.originals = format!("aside/{group}-");
    }
    report(&plan, Some(&recovered))
}

fn with_progress<T>(activity: &'static str, work: impl FnOnce() -> T) -> T {
    let _progress = Progress::start(activity, false);
    work()
}

impl Recover {
    fn recovery(&self, dir: &Path, names: Names) -> Recovery {
        let mut recovery = Recovery::new(dir);
        if let Some(id) = names.id {
            recovery = recovery.id(id);
        }
        if let Some(cluster) = names.cluster {
            recovery = recovery.cluster(cluster);
        }
        self.skip.iter().copied().map(Index).fold(recovery, Recovery::skip)
    }

    fn with_check_options(&self, plan: Plan) -> Result<Plan, Failure> {
        if self.force || plan.other_members.is_empty() {
            return Ok(plan.force());
        }
        let tls = if self.tls.peer_files.is_set() {
            Some(self.tls.peer_files.client_tls(&plan.old_cluster)?)
        } else {
            self.tls.load()?
        };
        Ok(match tls {
            Some(tls) => plan.tls(tls),
            None => plan,
        })
    }
}

fn confirm(args: &Recover, warning: &str) -> Result<(), Failure> {
    if args.yes {
        return Ok(());
    }
    output::note(format_args!("{warning} Type `yes` to continue:"));
    let mut answer = String::new();
    // Limit the read, because stdin may be endless. An empty stdin counts as a refusal.
    io::BufRead::read_line(&mut io::Read::take(io::stdin().lock(), 64), &mut answer)?;
    if answer.trim().eq_ignore_ascii_case("yes") {
        return Ok(());
    }
    Err(Failure::failed("not confirmed, so nothing was changed; use --yes in scripts"))
}

fn report(
    args: &Recover,
    certificate: Option<&NodeCertificate>,
    plan: &Plan,
    recovered: Option<&Recovered>,
) -> Result<(), Failure> {
    if args.json {
        let member = |(name, address): &(_, _)| json!({ "name": name, "address": address });
        return output::json(&json!({
            "data_dir": args.dir.to_string_lossy(), "cluster": plan.cluster, "id": plan.id,
            "dry_run": args.dry_run,
            // The plan of an interrupted recovery is made from the finished directory.
            "old_instance": recovered.is_none_or(|done| done.instance != plan.instance)
                .then(|| format!("{:032x}", plan.instance.0)),
            "instance": recovered.map(|done| format!("{:032x}", done.instance.0)),
            "originals": recovered.map(|done| &done.originals),
            "snapshot_index": plan.snapshot.index.0,
            "index": plan.last.index.0, "term": plan.last.term.0,
            "skipped": plan.skipped.iter().map(|index| index.0).collect::<Value>(),
            "fenced_out": plan.other_members.iter().map(member).collect::<Value>(),
            "warnings": plan.warnings,
        }));
    }
    let Some(Recovered { instance, originals, .. }) = recovered else {
        output::line("dry run: nothing was changed");
        return Ok(());
    };
    let originals = args.dir.join(originals);
    output::line(format_args!(
        "recovered as the only member of instance {instance}; the original files are kept as {}*",
        originals.display()
    ));
    if args.group.is_some() {
        output::line(
            "start the host and the group; then delete the old replicas on other hosts, and add empty ones",
        );
        return Ok(());
    }
    if Layout::around(&args.dir).is_some() {
        output::line(
            "start it:     its service, with etcd's settings as before\n\
             add each:     etcdctl member add NAME --peer-urls=URL\n\
             start others: with the settings that etcdctl prints, after deleting their `member` \
             directories",
        );
        return Ok(());
    }
    output::line(NextSteps {
        dir: &args.dir,
        listen: plan.address.parse().ok().as_ref(),
        advertise: None,
        cluster: &plan.cluster,
        tls: certificate.map(|certificate| &*certificate.dir),
        peer_flags: &args.tls.peer_files.flags(),
        is_etcd: Machine::of_directory(&args.dir) == Some(Machine::Etcd),
        config: args.options.config.as_deref(),
        is_restored: true,
    });
    Ok(())
}

/// Asks for confirmation of `risk`, then calls `clear`, which returns whether the directory had the
/// mark.
fn clear_mark(
    args: &Recover,
    (mark, risk): (&str, &str),
    clear: fn(&Path) -> Result<bool, RecoverError>,
) -> Result<(), Failure> {
    confirm(args, risk)?;
    let cleared = clear(&args.dir)?;
    if args.json {
        return output::json(
            &json!({ "data_dir": args.dir.to_string_lossy(), "cleared": cleared }),
        );
    }
    output::line(if cleared {
        format!("cleared the {mark} mark; the node can be started")
    } else {
        format!("the directory has no {mark} mark; nothing was changed")
    });
    Ok(())
}
