//! One entry for each condition of the etcd service. `skiff::internal::catalog` has the design.

use skiff::{
    Impact,
    internal::catalog::{self, CatalogEntry},
};

pub const QUOTA_LOW: CatalogEntry = CatalogEntry {
    code: "etcd-quota-low",
    impact: Some(Impact::Warning),
    meaning: "The etcd store uses 80% of its quota.",
    remedy: QUOTA_REACHED.remedy,
    alert: None,
    heading: "The quota is reached",
};

pub const QUOTA_REACHED: CatalogEntry = CatalogEntry {
    code: "etcd-quota-reached",
    impact: Some(Impact::Degraded),
    meaning: "That quota has refused a write.",
    remedy: "delete keys and run `etcdctl compact REVISION`, or raise the quota and the memory \
             limit",
    alert: None,
    heading: "The quota is reached",
};

pub const CERTIFICATE_EXPIRING: CatalogEntry = CatalogEntry {
    code: "etcd-certificate-expiring",
    impact: Some(Impact::Warning),
    meaning: "Like `certificate-expiring`, for the etcd port.",
    remedy: CERTIFICATE_EXPIRED.remedy,
    alert: None,
    heading: "A certificate expires",
};

pub const CERTIFICATE_EXPIRED: CatalogEntry = CatalogEntry {
    code: "etcd-certificate-expired",
    impact: Some(Impact::Unready),
    meaning: "Like `certificate-expired`, for the etcd port.",
    remedy: "replace the certificate in `--cert-file` or `--trusted-ca-file`; no restart is needed",
    alert: None,
    heading: "A certificate expires",
};

/// Only a warning even after the expiry: clients may have another path, or belong to another CA.
pub const CA_EXPIRING: CatalogEntry = CatalogEntry {
    code: "etcd-ca-expiring",
    impact: Some(Impact::Warning),
    meaning: "Like `ca-expiring`, for the etcd port.",
    remedy: CERTIFICATE_EXPIRED.remedy,
    alert: None,
    heading: "A certificate expires",
};

pub const TLS_RELOAD_FAILED: CatalogEntry = CatalogEntry {
    code: "etcd-tls-reload-failed",
    impact: Some(Impact::Warning),
    meaning: "Like `tls-reload-failed`, for the etcd port.",
    remedy: catalog::TLS_RELOAD_FAILED.remedy,
    alert: None,
    heading: "TLS files are rejected",
};

pub const CA_REVOKED: CatalogEntry = CatalogEntry {
    code: "etcd-ca-revoked",
    impact: Some(Impact::Warning),
    meaning: "Like `ca-revoked`, for the etcd port.",
    remedy: "remove the CA from `--trusted-ca-file`; no restart is needed",
    alert: None,
    heading: "TLS files are rejected",
};

pub const PEER_PORT_OPEN: CatalogEntry = CatalogEntry {
    code: "etcd-peer-port-open",
    impact: Some(Impact::Warning),
    meaning: "The etcd port restricts its clients, but the peer port accepts plaintext. Or clients \
              must log in, but the peer port accepts any certificate of the peers' CA.",
    remedy: "restrict the peer port to the members' certificates",
    alert: None,
    heading: "Access is too open",
};

pub const ALARM_NOSPACE: CatalogEntry = CatalogEntry {
    code: "etcd-alarm-nospace",
    impact: Some(Impact::Degraded),
    meaning: "A client has raised `NOSPACE`, so writes are refused.",
    remedy: ALARM_CORRUPT.remedy,
    alert: None,
    heading: "An etcd alarm is raised",
};

pub const ALARM_CORRUPT: CatalogEntry = CatalogEntry {
    code: "etcd-alarm-corrupt",
    impact: Some(Impact::Unready),
    meaning: "A client has raised `CORRUPT`, so reads and writes are refused.",
    remedy: "remove the alarm's cause, then run `etcdctl alarm disarm`",
    alert: None,
    heading: "An etcd alarm is raised",
};
