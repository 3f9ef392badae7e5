//! Decides what each role may send.

use skiff_transport::{Ask, Body, Channel, Envelope, Hello, Standing};

use super::{Identity, Role};
use crate::refusal::Verdict;

/// Checks an envelope from the holder of `identity`. Anything not listed needs the peer role.
pub(super) fn authorize(identity: &Identity, envelope: &Envelope) -> Verdict {
    if identity.role != Role::Peer && envelope.from != Default::default() {
        return Verdict::Close(format!("the client {identity} claimed a node ID"));
    }
    match &envelope.body {
        Body::Hello(hello) | Body::HostHello(hello, _) => check_hello(identity, hello),
        Body::Request(request) => match required_role(request.ask.operation()) {
            needed if identity.role >= needed => Verdict::Allow,
            needed => Verdict::Deny(format!(
                "permission denied: the request needs the {needed} role, and the certificate \
                 {identity} has the {} role; use a certificate from `skiff cert add --role {needed}`",
                identity.role
            )),
        },
        Body::Channel(Channel::Open(_) | Channel::Close) => Verdict::Allow,
        _ if identity.role == Role::Peer => Verdict::Allow,
        _ => {
            Verdict::Close(format!("the client {identity} sent a message that only nodes may send"))
        }
    }
}

const fn required_role(ask: &Ask) -> Role {
    match ask {
        Ask::Query { .. } | Ask::Status | Ask::HostStatus | Ask::Fate { .. } => Role::Read,
        // Asking for the time can append an entry.
        Ask::Command(_) | Ask::IndexedCommand(_) | Ask::Session(_) | Ask::Time => Role::Write,
        Ask::Change(_)
        | Ask::Transfer { .. }
        | Ask::StartReplica { .. }
        | Ask::SetDrained(_)
        | Ask::DiscardReplica { .. }
        | Ask::Snapshot
        | Ask::Hold(_)
        | Ask::Backup { .. }
        | Ask::Compare => Role::Admin,
        _ => Role::Peer,
    }
}

fn check_hello(identity: &Identity, hello: &Hello) -> Verdict {
    let shorten = |text: &str| text.chars().take(100).collect::<String>();
    let claim = if hello.cluster != identity.cluster {
        format!("belong to cluster {:?}", shorten(&hello.cluster))
    } else if hello.standing == Standing::Client {
        return Verdict::Allow;
    } else if identity.role != Role::Peer || hello.name != identity.name {
        format!("be the node {:?}", shorten(&hello.name))
    } else {
        return Verdict::Allow;
    };
    Verdict::Close(format!("the holder of the certificate {identity} claimed to {claim}"))
}
