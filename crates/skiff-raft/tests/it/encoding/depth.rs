//! Deeply nested values. Test threads have a stack of 2 MiB.

use std::{
    collections::HashSet,
    hint::black_box,
    sync::Mutex,
    thread::{self, ThreadId},
};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use skiff_replica::{Applier, At, Checkpoint, Encoded, Malformed, Queries, StateMachine};

const LIMIT: usize = 1023;

#[derive(Serialize, Deserialize)]
enum Expr {
    True,
    Not(Box<Self>),
    Costly(#[serde(serialize_with = "with_large_frame")] Box<Self>),
}

fn with_large_frame<S: Serializer>(expr: &Expr, to: S) -> Result<S::Ok, S::Error> {
    let frame = [0_u8; 16 << 10];
    black_box(&frame);
    expr.serialize(to)
}

#[derive(Clone, Serialize, Deserialize)]
struct Document {
    root: Value,
}

impl StateMachine for Document {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: At) {}
}

impl Queries for Document {
    type Query = Expr;
    type Answer = ();

    fn query(&self, _: Expr) {}
}

fn arrays(depth: usize) -> Value {
    (0..depth).fold(Value::Null, |inner, _| Value::Array(vec![inner]))
}

fn objects(depth: usize) -> Value {
    (0..depth).fold(Value::Null, |inner, _| Value::from_iter([("k", inner)]))
}

fn negations(depth: usize) -> Bytes {
    [&b"\x81\xa3Not".repeat(depth)[..], b"\xa4True"].concat().into()
}

#[track_caller]
fn assert_too_deep<T>(result: Result<T, Malformed>) {
    let error = result.map(drop).unwrap_err();
    assert!(error.reason.contains("nested too deeply"), "{error}");
}

#[test]
fn values_work_up_to_the_depth_limit() {
    for nested in [arrays, objects] {
        for depth in [32, 33, 500, LIMIT] {
            let bytes = nested(depth).encode().unwrap();
            assert_eq!(Value::decode(&bytes).unwrap().encode().unwrap(), bytes);
        }
        assert_too_deep(nested(LIMIT + 1).encode());
    }
    assert_eq!(Expr::decode(&negations(LIMIT)).unwrap().encode().unwrap(), negations(LIMIT));
}

#[test]
fn a_tree_of_500_structs_works() {
    #[derive(Serialize, Deserialize)]
    struct Tree {
        children: Vec<Self>,
    }

    let tree =
        (0..500).fold(Tree { children: Vec::new() }, |child, _| Tree { children: vec![child] });
    Tree::decode(&tree.encode().unwrap()).unwrap();
}

#[test]
fn a_state_can_contain_the_deepest_command() {
    for nested in [arrays, objects] {
        let mut applier = Applier::new(Document { root: nested(LIMIT) });
        let content = applier.capture().unwrap();
        applier.restore(&content, Checkpoint::default()).unwrap();
        assert_eq!(applier.capture().unwrap(), content);
    }
}

#[test]
fn deep_foreign_bytes_are_refused() {
    for depth in [LIMIT + 1, 100_000] {
        assert_too_deep(Expr::check(&negations(depth)));
        assert_too_deep(Value::check(&negations(depth)));
        assert!(Applier::new(Document { root: Value::Null }).query(&negations(depth)).is_err());
    }
    assert_too_deep(Expr::decode(&negations(100_000)));
}

#[test]
fn a_stored_command_beyond_the_limit_still_decodes() {
    assert_too_deep(Expr::decode(&negations(3000)).unwrap().encode());
}

#[test]
fn recursion_that_consumes_no_input_is_bounded() {
    #[derive(Serialize, Deserialize)]
    struct Chain(Option<Box<Self>>);

    assert_too_deep(Chain::check(&Bytes::from_static(&[1])));
}

#[test]
fn large_stack_frames_cause_an_error_instead_of_an_overflow() {
    assert_too_deep((0..LIMIT).fold(Expr::True, |inner, _| Expr::Costly(inner.into())).encode());
}

/// Records the threads that serialize and deserialize it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(from = "Value", into = "Value")]
struct Traced(Value);

static THREADS: Mutex<Vec<ThreadId>> = Mutex::new(Vec::new());

impl From<Value> for Traced {
    fn from(value: Value) -> Self {
        THREADS.lock().unwrap().push(thread::current().id());
        Self(value)
    }
}

impl From<Traced> for Value {
    fn from(traced: Traced) -> Self {
        THREADS.lock().unwrap().push(thread::current().id());
        traced.0
    }
}

impl StateMachine for Traced {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: At) {}
}

#[test]
fn only_very_deep_values_need_a_thread_and_a_state_needs_one() {
    let threads = || THREADS.lock().unwrap().iter().collect::<HashSet<_>>().len();
    let bytes = Traced(objects(64)).encode().unwrap();
    Traced::check(&bytes).unwrap();
    Applier::new(Traced::decode(&bytes).unwrap()).capture().unwrap();
    assert_eq!(threads(), 1);
    Applier::new(Traced(arrays(300))).capture().unwrap();
    assert_eq!(threads(), 2);
}

#[test]
fn large_frames_while_decoding_move_to_the_large_stack() {
    #[derive(Serialize, Deserialize)]
    enum Heavy {
        True,
        Not(#[serde(deserialize_with = "heavy")] Box<Self>),
    }

    fn heavy<'de, D: Deserializer<'de>>(from: D) -> Result<Box<Heavy>, D::Error> {
        let frames = ([0_u8; 16 << 10], [0_u8; 16 << 10]);
        black_box(&frames);
        Box::deserialize(from)
    }

    Heavy::decode(&negations(100)).unwrap();
}
