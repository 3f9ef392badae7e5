//! The search for a field whose value a type would drop.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use proptest::prelude::*;
use serde::{Deserialize, Serialize, Serializer, ser::SerializeStruct};
use serde_json::{Value, json};
use skiff::Encoded;

/// The field that `T` drops from the encoding of `written`.
fn dropped<T: Encoded>(written: &impl Encoded) -> Option<String> {
    let bytes = written.encode().unwrap();
    let name = T::check_fields(&bytes).unwrap();
    assert_eq!(T::decode_strict(&bytes).is_err(), name.is_some());
    assert!(T::decode(&bytes).is_ok());
    name
}

#[track_caller]
fn assert_drops<T: Encoded>(written: &Value, name: &str) {
    assert_eq!(dropped::<T>(written).as_deref(), Some(name), "{written}");
}

#[track_caller]
fn assert_keeps<T: Encoded>(written: &Value) {
    assert_eq!(dropped::<T>(written), None, "{written}");
}

#[derive(Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
struct Row {
    id: u8,
    #[serde(alias = "owner")]
    holder: String,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Row(Row),
    Unit,
    Sold { owner: String },
    Given { holder: Option<String> },
    Lent(Row),
    Lost { id: u8 },
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u8),
    Row(Row),
}

#[derive(Serialize, Deserialize)]
struct Flat {
    #[serde(flatten)]
    row: Row,
}

#[test]
fn only_a_field_with_a_value_is_a_loss() {
    let blanks = json!([null, false, 0, 0.0, "", [], {}, {"secs": 0, "more": {"text": ""}}]);
    for blank in blanks.as_array().unwrap() {
        assert_keeps::<Row>(&json!({"id": 1, "new": blank}));
    }
    let values = json!([true, 1, -1, 256, 0.5, "a", [0], [null], {"a": {}, "b": {"c": 1}}]);
    for value in values.as_array().unwrap() {
        assert_drops::<Row>(&json!({"id": 1, "new": value}), "new");
    }
    assert_eq!(dropped::<Row>(&BTreeMap::from([("new".to_owned(), 0_u128)])), None);
    assert!(dropped::<Row>(&BTreeMap::from([("new".to_owned(), 1_u128)])).is_some());
}

#[test]
fn buffered_types_are_searched() {
    assert_drops::<Tagged>(&json!({"type": "Row", "id": 1, "new": 1}), "new");
    assert_drops::<Tagged>(&json!({"type": "Unit", "new": 1}), "new");
    assert_drops::<Untagged>(&json!({"id": 1, "new": 1}), "new");
    assert_drops::<Flat>(&json!({"id": 1, "new": 1}), "new");
    assert_keeps::<Tagged>(&json!({"type": "Row", "owner": "a", "new": null}));
    assert_keeps::<Untagged>(&json!({"owner": "a"}));
    assert_keeps::<Flat>(&json!({"owner": "a"}));
}

#[test]
fn a_variant_does_not_hide_a_field_of_another() {
    let given = json!({"type": "Given", "owner": "b"});
    assert_drops::<Vec<Tagged>>(&json!([{"type": "Sold", "owner": "a"}, given]), "owner");

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Old {
        Lent { id: u8, owner: String },
        Lost { id: u8, owner: String },
    }
    let mut events: Vec<_> = (0..200).map(|id| Old::Lent { id, owner: "a".into() }).collect();
    assert_eq!(dropped::<Vec<Tagged>>(&events), None);
    events.push(Old::Lost { id: 0, owner: "a".into() });
    assert_eq!(dropped::<Vec<Tagged>>(&events).unwrap(), "owner");
}

#[derive(Serialize, Deserialize)]
struct Tables {
    #[serde(alias = "old_rows")]
    rows: HashMap<String, Row>,
    #[serde(skip_deserializing)]
    cache: BTreeMap<String, Row>,
    #[serde(default, skip_serializing_if = "is_default")]
    spare: Row,
}

fn is_default(row: &Row) -> bool {
    *row == Row::default()
}

#[test]
fn aliases_and_caches_are_no_loss_and_hide_none() {
    let row = |key: u8| (key.to_string(), json!({"id": key, "owner": "a"}));
    let rows: Value = (0..200).map(row).collect();
    let mut tables = json!({"cache": rows, "old_rows": rows, "blank": 0});
    assert_keeps::<Tables>(&tables);
    tables["old_rows"]["99"]["new"] = json!(1);
    assert_drops::<Tables>(&tables, "new");
    assert_drops::<Tables>(&json!({"rows": {}, "spare": {"new": 1}}), "new");
}

#[test]
fn keys_sets_and_extended_forms_are_searched() {
    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    struct Wide {
        id: u8,
        #[expect(clippy::option_option, reason = "it needs the extended form")]
        blank: Option<Option<u8>>,
        new: u8,
    }
    for (new, expected) in [(0, None), (1, Some("new"))] {
        let wide = |id| Wide { id, blank: Some(None), new: if id == 7 { new } else { 0 } };
        let list: Vec<_> = (0..20).map(wide).collect();
        assert_eq!(dropped::<HashSet<Row>>(&list).as_deref(), expected);
        let map: BTreeMap<_, _> = list.into_iter().map(|key| (key, 1)).collect();
        assert_eq!(dropped::<HashMap<Row, u8>>(&map).as_deref(), expected);
    }
}

#[test]
fn a_deep_field_is_found() {
    #[derive(Serialize, Deserialize)]
    struct Chain {
        next: Option<Box<Self>>,
    }
    let bytes = [&b"\x81\xa4next".repeat(700)[..], b"\x81\xa3new\x01"].concat();
    assert_eq!(Chain::check_fields(&Bytes::from(bytes)).unwrap().unwrap(), "new");
}

#[test]
fn a_value_that_would_be_refused_later_is_not_encoded() {
    #[derive(Deserialize)]
    struct Sometimes {
        #[serde(skip)]
        note: Option<u8>,
    }
    impl Serialize for Sometimes {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            let mut fields = serializer.serialize_struct("Sometimes", 1)?;
            if let Some(note) = self.note {
                fields.serialize_field("note", &note)?;
            }
            fields.end()
        }
    }
    let value = Sometimes { note: Some(1) };
    assert!(value.encode().unwrap_err().reason.contains("`note`"));
    assert!(value.encode_as_response(true).is_ok());
}

/// Each way in which a derived type writes something that it does not read back in the same place.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Own {
    Cached {
        #[serde(skip_deserializing)]
        cache: Value,
    },
    Omitted {
        #[serde(skip_deserializing, skip_serializing_if = "Value::is_null")]
        note: Value,
    },
    Unordered {
        map: HashMap<String, Value>,
    },
}

fn values() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![Just(Value::Null), (0..3).prop_map(Value::from)];
    leaf.prop_recursive(3, 20, 4, |inner| {
        let maps = prop::collection::vec(("[a-c]|cache|note", inner.clone()), 0..4);
        let lists = prop::collection::vec(inner, 0..3);
        prop_oneof![maps.prop_map(Value::from_iter), lists.prop_map(Value::from)]
    })
}

fn own_values() -> impl Strategy<Value = Own> {
    prop_oneof![
        values().prop_map(|cache| Own::Cached { cache }),
        values().prop_map(|note| Own::Omitted { note }),
        prop::collection::hash_map("[a-e]", values(), 0..4).prop_map(|map| Own::Unordered { map }),
    ]
}

proptest! {
    #[test]
    fn a_program_never_refuses_what_it_wrote(own in prop::collection::vec(own_values(), 0..5)) {
        prop_assert_eq!(dropped::<Vec<Own>>(&own), None);
    }
}
