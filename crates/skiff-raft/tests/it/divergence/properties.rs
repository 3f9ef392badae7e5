//! The default digest of generated states.

use std::collections::{BinaryHeap, HashMap, HashSet};

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use skiff::{At, Checkpoint, Snapshots, StateMachine, internal::StateDigest};

#[derive(Clone, Default, Serialize, Deserialize)]
enum Value {
    #[default]
    Empty,
    Number(i64),
    Float(f64),
    Text(String),
    Optional(Option<Option<Box<Self>>>),
    Pair(Box<Self>, Box<Self>),
    List(Vec<Self>),
    Set(HashSet<String>),
    Heap(BinaryHeap<u8>),
    Map(HashMap<u64, Self>),
    Record {
        left: Box<Self>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        right: Option<Box<Self>>,
        #[serde(skip_deserializing)]
        local: u64,
    },
    Flattened(Flattened),
}

#[derive(Clone, Serialize, Deserialize)]
struct Flattened {
    id: u64,
    #[serde(flatten)]
    others: HashMap<String, u64>,
}

impl StateMachine for Value {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: At) {}
}

/// Makes the same state for one seed, whatever the `order`. With `flaw`, that leaf differs.
struct Generator {
    content: Rng,
    order: Rng,
    leaves: usize,
    flaw: Option<usize>,
}

impl Generator {
    fn new(seed: u64, order: u64, flaw: Option<usize>) -> Self {
        Self { content: Rng::with_seed(seed), order: Rng::with_seed(order), leaves: 0, flaw }
    }

    fn leaf(&mut self) -> u8 {
        self.leaves += 1;
        self.content.u8(..4) + if self.flaw == Some(self.leaves - 1) { 4 } else { 0 }
    }

    fn shuffled<T, C: FromIterator<T>>(&mut self, mut make: impl FnMut(&mut Self, u64) -> T) -> C {
        let mut all: Vec<_> = (0..self.content.u64(..5)).map(|at| make(self, at)).collect();
        self.order.shuffle(&mut all);
        all.into_iter().collect()
    }

    fn value(&mut self, depth: u32) -> Value {
        let inner = |this: &mut Self| Box::new(this.value(depth - 1));
        match self.content.u8(..if depth == 0 { 7 } else { 12 }) {
            0 => Value::Empty,
            1 => Value::Number(i64::from(self.leaf()) - 2),
            2 => Value::Float(
                [0.0, 0.5, f64::NAN, f64::MIN, 1.0, 2.0, 3.0, 4.0][self.leaf() as usize],
            ),
            3 => Value::Text("é".repeat(self.leaf().into())),
            4 => Value::Set(self.shuffled(|this, at| format!("{at}.{}", this.leaf()))),
            5 => Value::Heap(self.shuffled(|this, _| this.leaf())),
            6 => {
                let others = self.shuffled(|this, at| (format!("k{at}"), this.leaf().into()));
                Value::Flattened(Flattened { id: self.leaf().into(), others })
            }
            7 => Value::Optional(Some(self.content.bool().then(|| inner(self)))),
            8 => Value::Pair(inner(self), inner(self)),
            9 => Value::List(self.shuffled(|this, _| *inner(this))),
            10 => Value::Map(self.shuffled(|this, at| (at, *inner(this)))),
            _ => {
                let right = self.content.bool().then(|| inner(self));
                Value::Record { left: inner(self), right, local: self.order.u64(..) }
            }
        }
    }

    fn state(&mut self) -> Value {
        Value::List((0..8).map(|_| self.value(4)).collect())
    }
}

fn digest(state: &Value) -> StateDigest {
    state.digest_of_value(None).unwrap().unwrap()().unwrap()
}

fn restored(state: &Value) -> Value {
    let mut bytes = Vec::new();
    state.snapshot().unwrap()(&mut bytes).unwrap();
    let mut copy = Value::default();
    copy.restore(&mut &bytes[..], 0, Checkpoint::default()).unwrap();
    copy
}

#[test]
fn a_state_has_one_digest_in_any_order_and_after_a_restore() {
    for seed in 0..150 {
        let state = Generator::new(seed, 1, None).state();
        let reordered = Generator::new(seed, 2, None).state();
        assert_eq!(digest(&state), digest(&reordered), "seed {seed}");
        assert_eq!(digest(&state), digest(&restored(&state)), "seed {seed}");
    }
}

#[test]
fn any_other_value_gives_another_digest() {
    for seed in 0..150 {
        let mut generator = Generator::new(seed, 1, None);
        let state = generator.state();
        let flaw = Rng::with_seed(seed).usize(..generator.leaves);
        let flawed = Generator::new(seed, 1, Some(flaw)).state();
        assert_ne!(digest(&state), digest(&flawed), "seed {seed}");
    }
}

#[test]
fn a_deep_state_has_a_digest() {
    let nest = |leaf| (0..600).fold(Value::Number(leaf), |inner, _| Value::List(vec![inner]));
    assert_ne!(digest(&nest(1)), digest(&nest(2)));
}
