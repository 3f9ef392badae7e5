//! Stands in for the `tls` module when that feature is off. No value of these types can exist.
//! `S` stands for a type that itself contains one of them, such as a socket.

use std::{io, net::IpAddr};

use bytes::BytesMut;
use skiff_transport::{Envelope, Local, TlsStatus, TransportError};
use tokio::net::TcpStream;

use crate::refusal::Verdict;

#[derive(Clone, Debug)]
pub(crate) enum Tls {}

#[derive(Debug)]
pub(crate) enum Endpoint {}

#[derive(Debug)]
pub(crate) enum Session {}

#[derive(Debug)]
pub(crate) enum Proof {}

impl Endpoint {
    pub(crate) fn new(tls: Tls, _sockets: usize) -> Self {
        match tls {}
    }

    pub(crate) fn check_node(&self, _: &Local, _insecure: bool) -> Result<(), TransportError> {
        match *self {}
    }

    pub(crate) async fn accept<S>(&self, _: &S, _: IpAddr) -> io::Result<Option<Session>> {
        match *self {}
    }

    pub(crate) async fn connect<S>(&self, _: &S, _: &str) -> io::Result<Option<Session>> {
        match *self {}
    }

    pub(crate) fn check<S>(&self, _: &S) -> Result<(), String> {
        match *self {}
    }

    pub(crate) fn dials_with_tls(&self) -> bool {
        match *self {}
    }

    pub(crate) fn plaintext_client_left(&self, _: &str) {
        match *self {}
    }

    pub(crate) fn status(&self) -> TlsStatus {
        match *self {}
    }
}

impl Session {
    pub(crate) fn proof(&self) -> &Proof {
        match *self {}
    }

    pub(crate) fn try_write(&self, _: &TcpStream, _: &[u8]) -> io::Result<usize> {
        match *self {}
    }

    pub(crate) fn try_read(&self, _: &TcpStream, _: &mut BytesMut) -> io::Result<usize> {
        match *self {}
    }

    pub(crate) fn sent_bytes(&self) -> u64 {
        match *self {}
    }

    pub(crate) fn close(&self, _: &TcpStream) {
        match *self {}
    }
}

impl Proof {
    pub(crate) fn uri(&self) -> &str {
        match *self {}
    }

    pub(crate) fn is_client(&self) -> bool {
        match *self {}
    }

    pub(crate) fn authorize(&self, _: &Envelope) -> Verdict {
        match *self {}
    }
}

pub(crate) const fn supervise<S>(_: &S) {}
