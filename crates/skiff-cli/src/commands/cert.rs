//! `skiff cert`: a certificate authority for one cluster, kept in a directory tree.

mod args;
mod authority;
mod files;
mod holders;
mod inspect;
mod names;
mod platform;
mod record;
mod report;
mod rotation;
mod show;
mod tree;

use self::args::Action;
pub(crate) use self::args::Cert;
use crate::error::Failure;

pub(crate) fn run(args: &Cert) -> Result<(), Failure> {
    match &args.action {
        Action::Init(args) => holders::init(args),
        Action::Add(args) => holders::add(args),
        Action::Renew(args) => holders::renew(args),
        Action::Revoke(args) => holders::revoke(args),
        Action::RotateCa(args) => rotation::run(args),
        Action::Show(args) => show::run(args),
    }
}
