//! Valid listen and dial addresses, and the errors for invalid ones.

use skiff_tcp::{TcpBuilder, TcpTransport};
use skiff_transport::{Accepted, Local, Transport, TransportError};

use crate::support::runtime;

fn open(builder: TcpBuilder, listen: &str) -> Result<Option<String>, TransportError> {
    let runtime = runtime();
    let transport = builder.runtime(runtime.handle().clone()).build().expect("sound limits");
    let local = Local { listen: Some(listen.to_owned()), ..Local::default() };
    transport.open(local, Accepted::new(|_| ()))
}

fn refused(builder: TcpBuilder, listen: &str) -> String {
    open(builder, listen).expect_err("it is refused").to_string()
}

#[test]
fn port_zero_gives_the_bound_address() {
    let address = open(TcpTransport::builder(), "127.0.0.1:0").unwrap().unwrap();
    assert!(address.starts_with("127.0.0.1:") && !address.ends_with(":0"), "{address}");
}

#[test]
fn a_host_name_is_advertised_as_given() {
    let address = open(TcpTransport::builder(), "localhost:0").unwrap().unwrap();
    assert!(address.starts_with("localhost:") && !address.ends_with(":0"), "{address}");
}

#[test]
fn port_in_use_error_states_the_cause_and_remedy() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    assert_eq!(
        refused(TcpTransport::builder(), &address),
        format!(
            "cannot listen on {address}: the port is in use; stop the process that listens on it, \
             which may be another node, or choose another port"
        )
    );
}

#[test]
fn plaintext_non_loopback_listener_requires_the_insecure_option() {
    let message = refused(TcpTransport::builder(), "0.0.0.0:0");
    assert!(
        message.starts_with("cannot listen on 0.0.0.0:0: the address is not a loopback"),
        "{message}"
    );
    assert!(message.contains("`--insecure`") && message.contains("`.insecure(true)`"), "{message}");
}

#[test]
fn wildcard_listen_address_requires_an_advertised_address() {
    let message = refused(TcpTransport::builder().insecure(true), "0.0.0.0:0");
    assert!(message.contains("`.advertise(..)`"), "{message}");
    let given = open(TcpTransport::builder().advertise("db1.example:7000"), "127.0.0.1:0");
    assert_eq!(given.unwrap().as_deref(), Some("db1.example:7000"));
}

#[test]
fn invalid_listen_address_is_rejected() {
    for listen in ["", "7000", "127.0.0.1", "127.0.0.1:70000"] {
        let message = refused(TcpTransport::builder(), listen);
        assert!(message.contains("expected HOST:PORT"), "{listen}: {message}");
    }
}

#[test]
fn connect_rejects_an_invalid_address() {
    let runtime = runtime();
    let transport = TcpTransport::builder().runtime(runtime.handle().clone()).build().unwrap();
    for (address, reason) in [
        ("", "the address is empty"),
        ("somewhere", "the port is missing"),
        (":7000", "the host is missing"),
        ("host:0", "cannot connect to port 0"),
        ("host:70000", "the port must be a number from 1 to 65535"),
        ("host:http", "the port must be a number from 1 to 65535"),
        ("::1:7000", "an IPv6 address needs brackets"),
    ] {
        let error = transport.connect(address).err().expect("it is refused");
        let expected = format!("invalid address `{address}`: {reason}");
        assert!(error.to_string().starts_with(&expected), "{error}");
    }
    for address in ["host:7000", "127.0.0.1:7000", "[::1]:7000"] {
        assert!(transport.connect(address).is_ok(), "{address}");
    }
}

#[test]
fn missing_tokio_runtime_error_states_the_remedy() {
    let error = TcpTransport::new().expect_err("there is none").to_string();
    assert!(
        error.contains("no tokio runtime is running") && error.contains("`runtime`"),
        "{error}"
    );
}

#[test]
fn transport_builder_rejects_zero_or_out_of_range_limits() {
    for builder in [
        TcpTransport::builder().max_frame(0),
        TcpTransport::builder().queue(0),
        TcpTransport::builder().connections(0),
        TcpTransport::builder().connections_per_address(0),
        TcpTransport::builder().max_frame(usize::MAX),
    ] {
        assert!(builder.build().is_err());
    }
}
