//! Invalid traffic on a node's port, during which the cluster must keep serving.

use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    thread,
};

use crate::common::{Cluster, Server, TIMEOUT, output_text};

/// A bitwise implementation of the protocol's checksum.
fn crc32c(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(u32::MAX, |sum, byte| {
        (0..8).fold(sum ^ u32::from(*byte), |sum, _| (sum >> 1) ^ (0x82f6_3b78 * (sum & 1)))
    })
}

fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    let checksum = crc32c(&bytes);
    bytes.extend(checksum.to_le_bytes());
    bytes
}

/// The version 1 preamble of a socket for `lane` of `connection`.
fn preamble(lane: u8, connection: u128) -> Vec<u8> {
    let mut bytes = b"\x89SKIFF\r\n\x01\0\x01\0".to_vec();
    bytes.extend([lane, 0, 0, 0]);
    bytes.extend(connection.to_le_bytes());
    sealed(bytes)
}

fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// Waits until the node closes or resets the connection, and returns the bytes that it sent.
fn until_closed(stream: TcpStream) -> Vec<u8> {
    let mut answer = Vec::new();
    // The limit guards against an endless response.
    match stream.take(1 << 20).read_to_end(&mut answer) {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
            panic!("it stays open, after {} bytes", answer.len())
        }
        _ => answer,
    }
}

/// Puts keys while `work` runs, and returns how many were put.
fn put_meanwhile(cluster: &Cluster, work: impl FnOnce() + Send) -> usize {
    thread::scope(|scope| {
        let work = scope.spawn(work);
        let mut count = 0;
        while count == 0 || !work.is_finished() {
            let output = cluster.run(&["put", &format!("key/{count}"), "value"]);
            assert!(output.status.success(), "{}", output_text(&output));
            count += 1;
        }
        count
    })
}

/// Asserts that all `put` keys exist, and that every node is still running.
fn goes_on(mut cluster: Cluster, put: usize) {
    assert_eq!(output_text(&cluster.run(&["list"])).lines().count(), put);
    assert!(cluster.servers.iter_mut().flatten().all(Server::runs));
}

#[test]
fn connection_sending_garbage_is_closed_without_disrupting_writes() {
    let cluster = Cluster::bootstrapped();
    let addresses = &cluster.addresses.clone();
    let put = put_meanwhile(&cluster, || {
        for address in addresses {
            for garbage in [&[0x5a; 300][..], b"GET / HTTP/1.1\r\n\r\n", &[0xff; 64]] {
                let mut stream = connect(address);
                let _refused = stream.write_all(garbage);
                assert!(until_closed(stream).len() < 1_024, "garbage was answered at length");
            }
        }
    });
    goes_on(cluster, put);
}

#[test]
fn frame_declaring_four_gigabytes_is_rejected_at_its_header() {
    let cluster = Cluster::bootstrapped();
    let addresses = &cluster.addresses.clone();
    let put = put_meanwhile(&cluster, || {
        for (connection, address) in (0x51ff..).zip(addresses) {
            let mut lanes = [0, 1, 2].map(|lane| {
                let mut stream = connect(address);
                stream.write_all(&preamble(lane, connection)).unwrap();
                stream
            });
            // The node reads frames only after it has accepted the preamble.
            for stream in &mut lanes {
                let mut welcome = [0; 20];
                stream.read_exact(&mut welcome).unwrap();
                assert_eq!(&welcome[12..14], [1, 0], "the version that is spoken");
            }
            // A frame header: a length, the checksum of a payload that is never sent, and a valid
            // checksum of those two fields.
            let header = sealed([u32::MAX.to_le_bytes(), [0; 4]].concat());
            lanes[1].write_all(&header).unwrap();
            lanes.into_iter().for_each(|lane| drop(until_closed(lane)));
        }
    });
    goes_on(cluster, put);
}

#[test]
fn silent_connection_is_closed_without_disrupting_writes() {
    let cluster = Cluster::bootstrapped();
    let addresses = &cluster.addresses.clone();
    let silent: Vec<TcpStream> = addresses.iter().map(|address| connect(address)).collect();
    let put = put_meanwhile(&cluster, || {
        for stream in silent {
            assert_eq!(until_closed(stream), b"", "nothing is said to who says nothing");
        }
    });
    goes_on(cluster, put);
}
