//! Finds the names of an IP address.
//!
//! The C library returns only the first name. An address may have further ones, as aliases in the
//! hosts file or as PTR records, and etcd accepts a certificate for any of them. For example, a pod
//! behind two headless Services has two records.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, rdata::RData};

const DNS_PORT: u16 = 53;
/// The next name server is asked after this time, which leaves it some of a handshake's.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The sources of names. Each one blocks, and gives no name if it fails.
pub(super) const SOURCES: [fn(IpAddr) -> Vec<String>; 3] = [from_system, from_hosts_file, from_dns];

fn from_system(address: IpAddr) -> Vec<String> {
    dns_lookup::lookup_addr(&address).into_iter().collect()
}

fn from_hosts_file(address: IpAddr) -> Vec<String> {
    let hosts = fs::read("/etc/hosts").unwrap_or_default();
    names_in_hosts(&String::from_utf8_lossy(&hosts), address)
}

fn names_in_hosts(hosts: &str, address: IpAddr) -> Vec<String> {
    let mut names = Vec::new();
    for line in hosts.lines() {
        let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
        if words.next().is_some_and(|first| first.parse() == Ok(address)) {
            names.extend(words.map(str::to_owned));
        }
    }
    names
}

fn from_dns(address: IpAddr) -> Vec<String> {
    let text = fs::read("/etc/resolv.conf").unwrap_or_default();
    let (config, _unknown_lines) = resolv_conf::Config::parse_with_errors(&text);
    let mut servers = config.nameservers.iter().map(|ip| SocketAddr::new(ip.into(), DNS_PORT));
    servers.find_map(|server| query(server, address).ok()).unwrap_or_default()
}

/// Asks one name server for the PTR records of `address`.
fn query(server: SocketAddr, address: IpAddr) -> io::Result<Vec<String>> {
    let mut id = [0; 2];
    getrandom::fill(&mut id).map_err(io::Error::other)?;
    let id = u16::from_le_bytes(id);
    let name = reverse_name(address);
    let mut request = Packet::new_query(id);
    request.set_flags(PacketFlag::RECURSION_DESIRED);
    let question =
        Question::new(Name::new_unchecked(&name), TYPE::PTR.into(), CLASS::IN.into(), false);
    request.questions.push(question);

    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    // A connected socket receives only that server's datagrams.
    socket.connect(server)?;
    socket.set_read_timeout(Some(QUERY_TIMEOUT))?;
    socket.send(&request.build_bytes_vec().map_err(io::Error::other)?)?;
    let mut bytes = vec![0; 4096];
    let length = socket.recv(&mut bytes)?;
    bytes.truncate(length);

    let response = Packet::parse(&bytes).map_err(io::Error::other)?;
    if response.id() != id {
        return Err(io::Error::other("the response is for another query"));
    }
    if !matches!(response.rcode(), RCODE::NoError | RCODE::NameError) {
        return Err(io::Error::other("the name server has failed, so another one is asked"));
    }
    let names = response.answers.iter().filter_map(|record| match &record.rdata {
        RData::PTR(name) => Some(name.0.to_string()),
        _ => None,
    });
    Ok(names.collect())
}

/// The name under which the DNS has the records of an address.
fn reverse_name(address: IpAddr) -> String {
    let (labels, zone): (Vec<String>, _) = match address {
        IpAddr::V4(ip) => (ip.octets().iter().rev().map(u8::to_string).collect(), "in-addr.arpa"),
        IpAddr::V6(ip) => {
            let digits = format!("{:032x}", ip.to_bits());
            (digits.chars().rev().map(String::from).collect(), "ip6.arpa")
        }
    };
    format!("{}.{zone}", labels.join("."))
}

#[cfg(test)]
mod tests {
    use std::thread;

    use simple_dns::ResourceRecord;

    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 7));

    #[test]
    fn every_alias_and_every_line_of_the_hosts_file_counts() {
        let hosts = "10.0.0.7\ta a.etcd.test # b\r\n10.0.0.70 c\n#10.0.0.7 d\n 10.0.0.7 e\n";
        assert_eq!(names_in_hosts(hosts, ADDRESS), ["a", "a.etcd.test", "e"]);
    }

    #[test]
    fn every_record_of_a_name_server_counts() {
        let server = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap();
        let serving = thread::spawn(move || {
            let mut bytes = [0; 512];
            let (length, client) = server.recv_from(&mut bytes).unwrap();
            let mut reply = Packet::parse(&bytes[..length]).unwrap().into_reply();
            let asked = reply.questions[0].qname.clone();
            assert_eq!(asked.to_string(), "7.0.0.10.in-addr.arpa");
            for name in ["a.other.test", "a.etcd.test"] {
                let record = RData::PTR(Name::new_unchecked(name).into());
                reply.answers.push(ResourceRecord::new(asked.clone(), CLASS::IN, 30, record));
            }
            server.send_to(&reply.build_bytes_vec().unwrap(), client).unwrap();
        });
        assert_eq!(query(address, ADDRESS).unwrap(), ["a.other.test", "a.etcd.test"]);
        serving.join().unwrap();
    }

    #[test]
    fn an_ipv6_address_is_reversed_by_digits() {
        let name = reverse_name("2001:db8::12".parse().unwrap());
        assert_eq!(name, format!("2.1.{}8.b.d.0.1.0.0.2.ip6.arpa", "0.".repeat(22)));
    }
}
