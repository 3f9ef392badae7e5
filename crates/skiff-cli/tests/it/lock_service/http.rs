//! An HTTP/1.0 client, whose responses need no decoding. `None` means that no response arrived.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    time::Duration,
};

use serde_json::Value;

/// Short enough for a client to leave a paused node.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) body: String,
}

/// A request that was sent.
pub(super) struct Pending(BufReader<TcpStream>);

impl Pending {
    /// Sends a POST if there is a body, and a GET otherwise.
    pub(super) fn send(address: &str, path: &str, body: Option<&Value>) -> Option<Self> {
        let (method, body) = body.map_or(("GET", String::new()), |body| ("POST", body.to_string()));
        let mut stream = TcpStream::connect_timeout(&address.parse().unwrap(), TIMEOUT).ok()?;
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        let headers = format!("content-type: application/json\r\ncontent-length: {}", body.len());
        let request = format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).ok()?;
        Some(Self(BufReader::new(stream)))
    }

    pub(super) fn reply(mut self) -> Option<Reply> {
        let status = self.status()?;
        let mut body = String::new();
        self.0.read_to_string(&mut body).ok().filter(|length| *length > 0)?;
        Some(Reply { status, body })
    }

    /// Reads the head of the response.
    pub(super) fn status(&mut self) -> Option<u16> {
        let status = self.line()?.split(' ').nth(1).unwrap().parse().unwrap();
        while self.line()? != "\r\n" {}
        Some(status)
    }

    /// The next complete line.
    pub(super) fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        self.0.read_line(&mut line).ok()?;
        line.ends_with('\n').then_some(line)
    }
}

pub(super) fn request(address: &str, path: &str, body: Option<&Value>) -> Option<Reply> {
    Pending::send(address, path, body)?.reply()
}
