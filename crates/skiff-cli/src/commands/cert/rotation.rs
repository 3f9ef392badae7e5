//! `skiff cert rotate-ca`: replaces the CA in three steps. Repeating `trust` or `reissue` only
//! prints its instructions again.
//!
//! Holders receive their files at different times, and must accept each other throughout. So the
//! operator distributes the files after each step:
//!
//! 1. `trust` adds the new CA to every `ca.crt`. All certificates are still from the old CA.
//! 2. `reissue` gives every holder a certificate from the new CA, which all holders now trust.
//! 3. `drop` removes the old CA, which no holder needs any more.

use super::{
    args::{DEFAULT_CA_LIFETIME, RotateCa, Step},
    authority::Authority,
    record::{Holder, Rotation, next_step},
    report,
    tree::Tree,
};
use crate::{
    error::Failure,
    output::{self, quoted},
};

pub(super) fn run(args: &RotateCa) -> Result<(), Failure> {
    if args.ca_valid_for.is_some() && args.step != Step::Trust {
        return Err(Failure::usage("--ca-valid-for applies only to the step `trust`"));
    }
    if args.valid_for.is_some() && args.step != Step::Reissue {
        return Err(Failure::usage(
            "--valid-for applies only to the step `reissue`; the step `trust` has --ca-valid-for",
        ));
    }
    let mut tree = Tree::open(&args.dir, &format!("rotate-ca {}", name(args.step)))?;
    if !tree.is_resumed {
        advance(&mut tree, args)?;
        tree.commit()?;
    }
    report::rotated(&tree);
    Ok(())
}

const fn name(step: Step) -> &'static str {
    match step {
        Step::Trust => "trust",
        Step::Reissue => "reissue",
        Step::Drop => "drop",
    }
}

fn advance(tree: &mut Tree, args: &RotateCa) -> Result<(), Failure> {
    match (args.step, tree.record.rotation.clone()) {
        (Step::Trust, None) => {
            let lifetime = args.ca_valid_for.unwrap_or(DEFAULT_CA_LIFETIME);
            let new = Authority::generate(&tree.record.cluster, lifetime)?;
            tree.stage_key(&new);
            // The old CA's list is kept as it is, so that a rotation can replace a lost key.
            let list = new.revocation_list(&tree.record)?;
            tree.record.crl.iter_mut().for_each(|lists| lists.push_str(&list));
            tree.record.rotation = Some(Rotation::Trusted { new: new.ca });
        }
        (Step::Reissue, Some(Rotation::Trusted { new })) => {
            // An expired new CA must not block the rotation, because only another one replaces it.
            let authority = tree.authority(&new)?;
            let old = std::mem::replace(&mut tree.record.signer, new);
            tree.record.rotation = Some(Rotation::Reissued { old });
            let holders = tree.record.active().map(|issued| Holder {
                lifetime: args.valid_for.unwrap_or(issued.holder.lifetime),
                ..issued.holder.clone()
            });
            let holders = holders.collect();
            tree.issue_by(&authority, holders)?;
        }
        (Step::Drop, Some(Rotation::Reissued { old })) => {
            // The old key is about to be deleted, so the new one must be usable.
            tree.authority(&tree.record.signer)?;
            tree.record.rotation = None;
            tree.record.dropped.push(old.id);
            tree.sign_revocations()?;
        }
        (Step::Trust, Some(Rotation::Trusted { .. }))
        | (Step::Reissue, Some(Rotation::Reissued { .. })) => {
            output::note("this step was already done, so nothing new is issued");
        }
        (step, rotation) => {
            let state = if rotation.is_some() { "a" } else { "no" };
            return Err(Failure::usage(format!(
                "the step `{}` is out of order: {state} rotation is in progress, and the next step \
                 is `skiff cert rotate-ca {} {}`",
                name(step),
                quoted(&tree.root),
                next_step(rotation.as_ref())
            )));
        }
    }
    Ok(())
}
