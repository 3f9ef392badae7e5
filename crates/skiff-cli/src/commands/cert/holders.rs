//! `skiff cert init`, `add`, `renew` and `revoke`.

use std::{net::SocketAddr, path::Path, time::Duration};

use skiff::tls::Role;

use super::{
    args::{Add, DEFAULT_CA_LIFETIME, Init, Renew, Revoke},
    authority::Authority,
    files,
    names::{self, ADMIN, CA_DIR, List},
    record::{Holder, Issued},
    report,
    tree::Tree,
};
use crate::{
    clock,
    error::Failure,
    output::{self, quoted},
};

pub(super) fn init(args: &Init) -> Result<(), Failure> {
    let Init { dir, cluster, .. } = args;
    let nodes = distinct(&args.nodes)?;
    if let Some(name) = nodes.iter().find(|name| names::is_same(name, ADMIN)) {
        return Err(Failure::usage(format!(
            "a node cannot be named {name:?}: that directory holds the administrator's \
             certificate; choose another name"
        )));
    }
    if let Some(name) = nodes.iter().find(|name| name.parse::<SocketAddr>().is_ok()) {
        output::note(format_args!("note: {name} is used as a node's name, not as its address"));
    }
    let command = format!("init {cluster} {}", nodes.join(","));
    // An existing CA is an error, unless this is the rerun of the interrupted `init` that created
    // it.
    let tree = if files::exists(&Tree::record_path(dir)) {
        Some(Tree::open(dir, &command)?).filter(|tree| tree.is_resumed)
    } else {
        create(args, &nodes, &command)?
    };
    let tree = tree.ok_or_else(|| {
        Failure::usage(format!(
            "{} already exists, and nothing is overwritten; use `skiff cert add` for a new holder, \
             or another directory for a new CA",
            dir.join(CA_DIR).display()
        ))
    })?;
    report::initialised(&tree, &nodes);
    Ok(())
}

/// Returns `None` if the directory already has a CA.
fn create(args: &Init, nodes: &[String], command: &str) -> Result<Option<Tree>, Failure> {
    if !Tree::is_vacant(&args.dir) {
        return Ok(None);
    }
    let mut holders: Vec<_> =
        nodes.iter().map(|name| holder(name, Role::Peer, &[], args.valid_for)).collect();
    holders.push(holder(ADMIN, Role::Admin, &[], args.valid_for));
    holders.iter().try_for_each(|holder| check_absent(&args.dir.join(&holder.name)))?;
    let lifetime = args.ca_valid_for.unwrap_or(DEFAULT_CA_LIFETIME);
    let authority = Authority::generate(&args.cluster, lifetime)?;
    let Some(mut tree) = Tree::create(&args.dir, command, &args.cluster, &authority)? else {
        return Ok(None);
    };
    tree.issue_by(&authority, holders)?;
    tree.commit()?;
    Ok(Some(tree))
}

pub(super) fn add(args: &Add) -> Result<(), Failure> {
    let names = distinct(&args.names)?;
    let hosts = names::flatten(&args.host);
    check_hosts(args.role, &hosts)?;
    let command = format!("add {} {} {}", args.role, names.join(","), hosts.join(","));
    let mut tree = Tree::open(&args.dir, command.trim_end())?;
    if !tree.is_resumed {
        names.iter().try_for_each(|name| check_available(&tree, name))?;
        // Find the archives first: once the new certificates are issued, `latest` returns those.
        let revoked = names.iter().filter_map(|name| tree.record.latest(name));
        let archives: Vec<_> = revoked
            .filter(|revoked| files::exists(&tree.holder_dir(&revoked.holder.name)))
            .map(|revoked| tree.archive_dir(revoked))
            .collect();
        let holder = |name: &String| holder(name, args.role, &hosts, args.valid_for);
        tree.issue(names.iter().map(holder).collect())?;
        tree.commit()?;
        for archive in archives {
            output::line(format_args!("Moved the revoked files to {}.", archive.display()));
        }
    }
    report::issued(&tree, &names);
    output::line("\nCopy each directory to its holder, which uses it with `--tls DIR`.");
    Ok(())
}

pub(super) fn renew(args: &Renew) -> Result<(), Failure> {
    let mut names = distinct(&args.names)?;
    let hosts = names::flatten(&args.host);
    let selection = if args.all { "--all".to_owned() } else { names.join(",") };
    let command = format!("renew {selection} {}", hosts.join(","));
    let mut tree = Tree::open(&args.dir, command.trim_end())?;
    if args.all {
        names = tree.record.active().map(|issued| issued.holder.name.clone()).collect();
    }
    if !tree.is_resumed {
        let mut holders = Vec::new();
        for name in &names {
            let Issued { holder: old, revoked_at, .. } = known(&tree, name)?;
            if revoked_at.is_some() {
                return Err(Failure::usage(format!(
                    "{name:?} is revoked; to admit it again with a new key, run `skiff cert add {} \
                     --role {} {}`",
                    quoted(&tree.root),
                    old.role,
                    quoted(name)
                )));
            }
            check_hosts(old.role, &hosts)?;
            let hosts = if hosts.is_empty() { &old.hosts } else { &hosts };
            holders.push(holder(name, old.role, hosts, args.valid_for));
        }
        tree.issue(holders)?;
        tree.commit()?;
    }
    report::issued(&tree, &names);
    output::line(
        "\nCopy tls.key and tls.crt from each directory to its holder. Running nodes load them \
         within seconds.",
    );
    Ok(())
}

pub(super) fn revoke(args: &Revoke) -> Result<(), Failure> {
    let names = distinct(&args.names)?;
    let mut tree = Tree::open(&args.dir, &format!("revoke {}", names.join(",")))?;
    names.iter().try_for_each(|name| known(&tree, name).map(drop))?;
    // Renewal leaves the earlier certificates valid, so revoke those too.
    for issued in tree.record.issued.iter_mut().filter(|old| names.contains(&old.holder.name)) {
        issued.revoked_at.get_or_insert_with(clock::now);
    }
    tree.sign_revocations()?;
    tree.commit()?;
    report::revoked(&tree, &names);
    Ok(())
}

fn holder(name: &str, role: Role, hosts: &[String], lifetime: Duration) -> Holder {
    Holder { name: name.to_owned(), role, hosts: hosts.to_vec(), lifetime }
}

/// Flattens the lists, and refuses two names that would share a directory.
fn distinct(lists: &[List]) -> Result<Vec<String>, Failure> {
    let names = names::flatten(lists);
    for (position, name) in names.iter().enumerate() {
        match names[..position].iter().find(|other| names::is_same(name, other)) {
            Some(other) if other == name => {
                return Err(Failure::usage(format!("{name:?} is given twice")));
            }
            Some(other) => return Err(case_conflict(name, other)),
            None => {}
        }
    }
    Ok(names)
}

fn case_conflict(name: &str, other: &str) -> Failure {
    Failure::usage(format!(
        "{name:?} differs from {other:?} only by case, so they would share a directory on some \
         systems; choose another name"
    ))
}

fn check_hosts(role: Role, hosts: &[String]) -> Result<(), Failure> {
    if role == Role::Peer || hosts.is_empty() {
        return Ok(());
    }
    Err(Failure::usage(format!("--host applies only to the role peer, not {role}; omit it")))
}

/// Checks that `name` is new, or belongs to a revoked holder and so may be used again.
fn check_available(tree: &Tree, name: &str) -> Result<(), Failure> {
    let holders = tree.record.holders();
    match holders.iter().find(|issued| names::is_same(&issued.holder.name, name)) {
        None => check_absent(&tree.holder_dir(name)),
        Some(other) if other.holder.name != name => Err(case_conflict(name, &other.holder.name)),
        Some(Issued { revoked_at: Some(_), .. }) => Ok(()),
        Some(Issued { holder, .. }) => Err(Failure::usage(format!(
            "{name:?} already has a certificate with the role {}; replace it with `skiff cert \
             renew {} {}`, or revoke it before adding it again",
            holder.role,
            quoted(&tree.root),
            quoted(name)
        ))),
    }
}

fn check_absent(dir: &Path) -> Result<(), Failure> {
    if !files::exists(dir) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{} already exists, and nothing is overwritten; move it away or choose another name",
        dir.display()
    )))
}

/// The latest certificate of `name`, or an error that lists the holders.
fn known<'a>(tree: &'a Tree, name: &str) -> Result<&'a Issued, Failure> {
    tree.record.latest(name).ok_or_else(|| {
        let holders = tree.record.holders();
        let known: Vec<_> = holders.iter().map(|issued| issued.holder.name.as_str()).collect();
        Failure::usage(format!(
            "no certificate was issued to {name:?}; the holders in {} are {}",
            tree.root.display(),
            known.join(", ")
        ))
    })
}
