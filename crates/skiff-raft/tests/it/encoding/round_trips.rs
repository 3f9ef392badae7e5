//! Round trips over serde's data model and attributes, with JSON and rmp-serde as references.

use std::{
    collections::{BTreeMap, HashSet},
    ffi::CString,
    fmt::Debug,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use bytes::Bytes;
use fastrand::Rng;
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use skiff_replica::Encoded;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Any {
    Empty,
    Scalars(bool, i8, i64, u16, u64, f32, f64, char),
    Wide(u128, i128),
    Text(String),
    Bytes(CString),
    Marker(Option<Marker>),
    Nils(Option<Option<Newtype>>),
    Address(IpAddr, SocketAddr),
    Set(HashSet<u16>),
    List(Vec<Self>),
    Map(BTreeMap<i8, Self>),
    Struct {
        #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
        inner: Option<Box<Self>>,
        #[serde(skip_serializing_if = "String::is_empty")]
        without_default: String,
    },
    Internal(Box<Internal>),
    Adjacent(Box<Adjacent>),
    Untagged(Box<Untagged>),
    Flat {
        #[serde(flatten)]
        rest: BTreeMap<String, Self>,
    },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Marker;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Newtype(Option<()>);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Internal {
    One { inner: Any },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "content")]
enum Adjacent {
    One(Any),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Small(i8),
    Large(i64),
    Octets([u8; 4]),
    Address(Ipv4Addr),
    Text(String),
    Bytes(CString),
    Nested { inner: Any },
}

fn any(rng: &mut Rng, depth: u8) -> Any {
    let inner = |rng: &mut Rng| any(rng, depth - 1);
    let text = "é".repeat([0, 1, 15, 16, 128][rng.usize(..5)]);
    let number = rng.i64(..) >> rng.u32(..64);
    let count = if depth == 1 { rng.i8(0..20) } else { rng.i8(0..3) };
    let ip = Ipv4Addr::from(rng.u32(..));
    match rng.u8(..if depth == 0 { 9 } else { 23 }) {
        0 => Any::Empty,
        1 => {
            let unsigned = number.unsigned_abs();
            let float = rng.i16(..).into();
            Any::Scalars(
                rng.bool(),
                rng.i8(..),
                number,
                rng.u16(..),
                unsigned,
                rng.f32(),
                float,
                rng.char(..),
            )
        }
        2 => Any::Wide(rng.u128(..) >> rng.u32(..128), rng.i128(..) >> rng.u32(..128)),
        3 => Any::Text(text),
        4 => Any::Bytes(CString::new(text).unwrap()),
        5 => Any::Marker(rng.bool().then_some(Marker)),
        6 => Any::Nils(rng.bool().then(|| rng.bool().then(|| Newtype(rng.bool().then_some(()))))),
        7 => Any::Address(ip.to_ipv6_mapped().into(), (ip, rng.u16(..)).into()),
        8 => Any::Set((0..5).map(|_| rng.u16(..)).collect()),
        9 | 10 => Any::List((0..count).map(|_| inner(rng)).collect()),
        11 => Any::Map((0..count).map(|key| (key - 1, inner(rng))).collect()),
        12 => Any::Struct { inner: rng.bool().then(|| inner(rng).into()), without_default: text },
        13 | 14 => Any::Internal(Internal::One { inner: inner(rng) }.into()),
        15 => Any::Adjacent(Adjacent::One(inner(rng)).into()),
        16 | 17 => {
            Any::Flat { rest: (0..count).map(|key| (key.to_string(), inner(rng))).collect() }
        }
        18 => Any::Untagged(Untagged::Large(number).into()),
        19 => Any::Untagged(Untagged::Address(ip).into()),
        20 => Any::Untagged(Untagged::Bytes(CString::new(text).unwrap()).into()),
        _ => Any::Untagged(Untagged::Nested { inner: inner(rng) }.into()),
    }
}

#[test]
fn generated_values_are_preserved_or_refused() {
    let mut plain = 0;
    let mut extended = 0;
    let mut refused = 0;
    for seed in 0..2000 {
        let mut rng = Rng::with_seed(seed);
        let value = any(&mut rng, 3);
        let released = rmp_serde::to_vec_named(&value).unwrap();
        let as_released = rmp_serde::from_slice::<Any>(&released).ok();
        assert_eq!(Any::decode(&released.clone().into()).ok(), as_released, "seed {seed}");
        let worked = as_released.as_ref() == Some(&value);
        let Ok(bytes) = value.encode() else {
            let json = serde_json::from_str(&serde_json::to_string(&value).unwrap()).ok();
            assert!(!worked && json.as_ref() != Some(&value), "seed {seed}: refused {value:?}");
            refused += 1;
            continue;
        };
        let response = value.encode_as_response(true).unwrap();
        assert_eq!(rmp_serde::from_slice(&response).ok(), as_released, "seed {seed}");
        assert_eq!(Any::decode(&response).as_ref(), Ok(&value), "seed {seed}");
        assert_eq!(Any::decode(&bytes), Ok(value), "seed {seed}");
        assert_eq!((Any::check(&bytes), Any::is_extended(&bytes)), (Ok(()), !worked));
        if worked {
            assert_eq!(bytes, released, "seed {seed}");
            plain += 1;
        } else {
            assert!(rmp_serde::from_slice::<Any>(&bytes).is_err(), "seed {seed}");
            extended += 1;
        }

        assert!(Any::check(&bytes.slice(..rng.usize(..bytes.len()))).is_err(), "seed {seed}");
        assert!(Any::check(&[&bytes[..], &[rng.u8(..)]].concat().into()).is_err(), "seed {seed}");
        let mut corrupt = bytes.to_vec();
        corrupt[rng.usize(..bytes.len())] = rng.u8(..);
        let corrupt = corrupt.into();
        assert!(Any::check(&corrupt).is_err() || Any::decode(&corrupt).is_ok(), "seed {seed}");
    }
    assert!(plain > 500 && extended > 200 && refused > 50, "{plain} {extended} {refused}");
}

fn preserved<T: Serialize + DeserializeOwned + Encoded + PartialEq + Debug>(value: T) -> Bytes {
    let bytes = value.encode().unwrap();
    assert_eq!(T::decode(&bytes), Ok(value));
    bytes
}

#[test]
fn the_extended_forms_have_stable_bytes() {
    let nils = preserved(Any::Nils(Some(None)));
    assert_eq!(nils, &b"\xc1\x02\x01\0\0\0\0\0\0\0\x01\x81\xa4Nils\xc0"[..]);
    assert_eq!(preserved(Untagged::Address([1, 2, 3, 4].into())), &b"\xc1\x01\xa71.2.3.4"[..]);
    assert_eq!(preserved(Untagged::Bytes(c"a".into())), &b"\xc1\x05\x91a"[..]);
}

#[test]
fn values_that_json_cannot_represent_combine_with_those_that_need_its_mode() {
    let parts = [
        Any::Nils(Some(Some(Newtype(Some(()))))),
        Any::Marker(Some(Marker)),
        Any::Scalars(true, 0, 0, 0, 0, f32::INFINITY, 0.1, 'x'),
        Any::Address([1, 2, 3, 4].into(), ([1, 2, 3, 4], 5).into()),
    ];
    preserved(Internal::One { inner: Any::Map((0..).zip(parts).collect()) });
}

#[test]
fn json_values_are_preserved() {
    preserved(Some(serde_json::Value::Null));
    let raw = RawValue::from_string("[1, 2]".to_owned()).unwrap();
    assert_eq!(<Box<RawValue>>::decode(&raw.encode().unwrap()).unwrap().get(), "[1, 2]");
}

#[test]
fn a_refusal_names_the_cause() {
    let error = Untagged::Large(1).encode().unwrap_err();
    assert!(error.reason.contains("earlier variant also matches"), "{error}");
    let address = Any::Address([1, 2, 3, 4].into(), ([1, 2, 3, 4], 5).into());
    let broken = Any::Struct { inner: None, without_default: String::new() };
    let error = Internal::One { inner: Any::List(vec![address, broken]) }.encode().unwrap_err();
    assert!(error.reason.contains("missing field `without_default`"), "{error}");
}

#[test]
fn deliberate_conversions_keep_their_bytes() {
    #[derive(Serialize, Deserialize)]
    struct Custom {
        #[serde(deserialize_with = "present")]
        patch: Option<Option<u8>>,
        #[serde(deserialize_with = "trimmed")]
        name: String,
        #[serde(skip_deserializing)]
        cache: Vec<u8>,
        extension: Extension,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(rename = "_ExtStruct")]
    struct Extension((i8, CString));

    fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<u8>>, D::Error> {
        Option::deserialize(from).map(Some)
    }

    fn trimmed<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
        <&str>::deserialize(from).map(|name| name.trim().to_owned())
    }

    let extension = Extension((5, c"abc".into()));
    let value = Custom { patch: Some(None), name: " a ".to_owned(), cache: vec![1], extension };
    assert_eq!(value.encode().unwrap(), rmp_serde::to_vec_named(&value).unwrap());
}

#[test]
fn names_around_the_limit_of_a_short_string_keep_their_bytes() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Names {
        #[serde(rename = "")]
        empty: u8,
        a_name_of_exactly_thirty_one_ch: u8,
        a_name_of_exactly_thirty_two_cha: u8,
    }

    let value =
        Names { empty: 0, a_name_of_exactly_thirty_one_ch: 1, a_name_of_exactly_thirty_two_cha: 2 };
    assert_eq!(value.encode().unwrap(), rmp_serde::to_vec_named(&value).unwrap());
}

#[test]
fn a_socket_address_keeps_its_scope() {
    preserved("[fe80::1%3]:80".parse::<SocketAddr>().unwrap());
    let unscoped: SocketAddr = "[fe80::1]:80".parse().unwrap();
    assert_eq!(preserved(unscoped), rmp_serde::to_vec_named(&unscoped).unwrap());
}

#[test]
fn a_value_may_end_with_the_bytes_of_a_response() {
    let response = Some(()).encode_as_response(true).unwrap();
    assert_eq!(response, &b"\xc0\xc1\x02\x01\0\0\0\0\0\0\0\x01\xc0\xc1"[..]);
    assert!(<Option<()>>::check(&response).is_err());
    preserved(CString::new(b"\xc0\xc1\x01\xc0\xc1").unwrap());
}
