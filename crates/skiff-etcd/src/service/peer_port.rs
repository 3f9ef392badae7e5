//! Keeps the node's peer port from giving more than the etcd port does.
//!
//! The peer port serves backups and membership changes, and knows none of etcd's users. Unless its
//! certificates identify members and administrators, it therefore serves only members while the etcd
//! port restricts its clients. As in etcd, such a port cannot tell a member from an impostor, and a
//! condition says so.

use skiff::{Address, Condition, Node, StateMachine, internal::MembersOnly, tls::Mode};

use super::Settings;
use crate::{Store, catalog};

/// Whether any process that reaches the peer port can connect without a certificate.
fn accepts_plaintext(node: &Node<Store>) -> bool {
    // An in-process transport has no such port.
    let has_port = node.address().is_some_and(|address| address.parse::<Address>().is_ok());
    has_port && node.options().tls.as_ref().is_none_or(|tls| tls.mode() != Mode::Require)
}

/// Gives the node the rule that follows from the current TLS settings.
pub(super) fn guard(node: &Node<Store>, settings: &Settings) {
    let is_plaintext = accepts_plaintext(node);
    node.serve_only_members(if is_plaintext && *settings.is_restricted.borrow() {
        MembersOnly::Always
    } else if is_plaintext || settings.trusts_whole_peer_ca {
        MembersOnly::WhileLoginRequired
    } else {
        MembersOnly::Never
    });
}

/// The risk that remains while the peer port serves only members.
pub(super) fn condition(
    node: &Node<Store>,
    store: &Store,
    settings: &Settings,
) -> Option<Condition> {
    let protection = if store.requires_login() {
        "etcd clients must log in"
    } else if *settings.is_restricted.borrow() {
        "the etcd port restricts clients without a certificate"
    } else {
        return None;
    };
    let (opening, detail) = if accepts_plaintext(node) {
        (
            "the peer port accepts plaintext connections",
            "Start the nodes with `--peer-cert-file`, `--peer-key-file` and \
             `--peer-trusted-ca-file`",
        )
    } else if settings.trusts_whole_peer_ca && store.requires_login() {
        (
            "the peer port accepts any certificate of the peers' CA for servers and clients",
            "Name those certificates with `--peer-cert-allowed-cn` or \
             `--peer-cert-allowed-hostname`",
        )
    } else {
        return None;
    };
    let problem =
        format!("{protection}, but {opening}, so an attacker there could pose as a member");
    Some(catalog::PEER_PORT_OPEN.condition_with(problem, detail))
}
