//! What the commands that change a tree print: their results and the operator's next steps.

use skiff::tls::Role;

use super::{
    authority,
    files::{self, CA, CRL},
    names::{ADMIN, CA_DIR},
    record::{Issued, Rotation},
    tree::Tree,
};
use crate::output::{self, quoted, timestamp};

const FIRST_PORT: usize = 7001;

pub(super) fn initialised(tree: &Tree, nodes: &[String]) {
    let signer = &tree.record.signer;
    output::line(format_args!(
        "Created {:?}, valid until {}.\n",
        signer.subject,
        timestamp(signer.not_after)
    ));
    issued(tree, &[nodes, &[ADMIN.to_owned()]].concat());
    output::line(format_args!(
        "\nCopy each node's directory to its host. Keep {} private and back it up: it can issue \
         certificates, and no node needs it.\n\nTo start the cluster on this machine (on a \
         network, use the hosts' addresses):",
        tree.root.join(CA_DIR).display()
    ));
    let addresses: Vec<_> =
        (FIRST_PORT..).take(nodes.len()).map(|port| format!("127.0.0.1:{port}")).collect();
    let all = addresses.join(",");
    for (name, address) in nodes.iter().zip(&addresses) {
        output::line(format_args!(
            "  skiff serve --tls {} --data-dir {} --listen {address} --peers {all}",
            quoted(tree.holder_dir(name)),
            quoted(format!("data/{name}"))
        ));
    }
    let admin = quoted(tree.holder_dir(ADMIN));
    output::line(format_args!("  skiff status --tls {admin} --nodes {all}"));
    output::line(format_args!(
        "\nTo create a certificate for an application:\n  skiff cert add {} --role write NAME",
        quoted(&tree.root)
    ));
}

/// Prints the latest certificates of `names`.
pub(super) fn issued(tree: &Tree, names: &[String]) {
    let latest: Vec<_> = names.iter().filter_map(|name| tree.record.latest(name)).collect();
    let rows = latest.iter().map(|Issued { holder, not_after, .. }| {
        let dir = tree.holder_dir(&holder.name).display().to_string();
        [holder.name.clone(), holder.role.to_string(), timestamp(*not_after), dir]
    });
    output::line(output::table(["NAME", "ROLE", "EXPIRES", "DIRECTORY"], 0..0, rows).trim_fmt());
    let ca_expiry = tree.record.signer.not_after;
    let is_capped = |issued: &&Issued| {
        issued.not_after == ca_expiry && authority::expiry(issued.holder.lifetime) > ca_expiry
    };
    if latest.iter().any(is_capped) {
        output::note(format_args!(
            "note: the lifetime is limited by the CA's expiry at {}; `skiff cert rotate-ca` \
             replaces the CA",
            timestamp(ca_expiry)
        ));
    }
}

pub(super) fn revoked(tree: &Tree, names: &[String]) {
    for revoked in names.iter().filter_map(|name| tree.record.latest(name)) {
        let name = &revoked.holder.name;
        let count = tree.record.issued.iter().filter(|old| old.holder.name == *name).count();
        output::line(format_args!("Revoked all certificates of {name:?} ({count} issued)."));
        if revoked.holder.role == Role::Peer {
            output::line(format_args!(
                "If that node is still a member, also run `skiff member remove {}`.",
                quoted(name)
            ));
        }
    }
    output::line(format_args!(
        "\nCopy {} to every node and client; the other directories in {} already have it. A node \
         accepts the revoked certificates until it has this file.",
        tree.ca_file(CRL).display(),
        tree.root.display()
    ));
}

/// Prints the instructions for the rotation step that was completed last.
pub(super) fn rotated(tree: &Tree) {
    let root = quoted(&tree.root);
    let signer = &tree.record.signer.subject;
    let trust = match tree.record.crl {
        Some(_) => format!("{} and {}", tree.ca_file(CA).display(), tree.ca_file(CRL).display()),
        None => tree.ca_file(CA).display().to_string(),
    };
    let admin = tree.record.active().find(|issued| issued.holder.role == Role::Admin);
    let admin = admin.map(|admin| tree.holder_dir(&admin.holder.name));
    let admin = admin.filter(|dir| files::exists(dir)).map_or_else(|| "DIR".to_owned(), quoted);
    let status = format!("`skiff status --tls {admin} --nodes ADDRESS --links`");
    match &tree.record.rotation {
        Some(Rotation::Trusted { new }) => output::line(format_args!(
            "Step 1 of 3: created {new:?}. The directories in {root} now trust both CAs.\n\n\
             1. Copy {trust} to every node and client.\n\
             2. Run {status} and check that every node trusts {new:?}.\n\
             3. Run `skiff cert rotate-ca {root} reissue`.",
            new = new.subject
        )),
        Some(Rotation::Reissued { old }) => {
            output::line(format_args!("Step 2 of 3: issued new certificates from {signer:?}.\n"));
            let names: Vec<_> = tree.record.active().map(|new| new.holder.name.clone()).collect();
            issued(tree, &names);
            output::line(format_args!(
                "\n1. Copy tls.key and tls.crt from each directory to its holder.\n\
                 2. Run {status} and check that no node or link still has a certificate from {:?}.\n\
                 3. Run `skiff cert rotate-ca {root} drop`.",
                old.subject
            ));
        }
        None => output::line(format_args!(
            "Step 3 of 3: deleted the old CA's key. The directories in {root} now trust only \
             {signer:?}.\n\n\
             1. Copy {trust} to every node and client.\n\
             2. Run {status} and check that no node trusts another CA."
        )),
    }
}
