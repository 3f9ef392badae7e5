//! The possible outcomes of unsynced operations in a power cut.

use std::{cell::Cell, fmt, iter, str::FromStr};

use skiff_wal::disk::sim::{CrashOutcome, SECTOR, SimDisk, Unsynced};

/// The number of most recent operations whose outcomes are chosen independently.
const INDEPENDENT_MAX: usize = 3;

/// The part of one operation that survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Survival {
    All,
    Nothing,
    FirstSector,
    LastSector,
    /// Every second sector, starting with the first.
    EverySecond,
    /// Every page that the write touches is filled with garbage.
    Destroyed,
}

/// The outcome of each unsynced operation in a power cut: kept, dropped, torn or destroyed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Choice {
    /// The outcomes, oldest operation first. Operations beyond the list are dropped.
    left: Vec<Survival>,
    /// The order in which the operations reach the medium, if it differs from the issue order.
    order: Option<Vec<usize>>,
}

impl Choice {
    /// Drops every unsynced operation.
    pub(crate) fn nothing() -> Self {
        Self::default()
    }

    /// Returns every choice to try except `nothing`. Each of the newest three operations is kept,
    /// dropped, destroyed or torn in each way, while the older ones are all kept or all dropped.
    /// Further choices keep every operation and reorder the newest three.
    pub(crate) fn all(unsynced: &[Unsynced]) -> Vec<Self> {
        let older = unsynced.len().saturating_sub(INDEPENDENT_MAX);
        let older_outcomes =
            if older == 0 { vec![Survival::All] } else { vec![Survival::Nothing, Survival::All] };
        let mut choices: Vec<Vec<Survival>> =
            older_outcomes.into_iter().map(|left| vec![left; older]).collect();
        for operation in &unsynced[older..] {
            let possible = Survival::possible(operation);
            let extended = |choice: Vec<Survival>, survival| {
                choice.into_iter().chain(iter::once(survival)).collect()
            };
            choices = choices
                .into_iter()
                .flat_map(|choice| {
                    possible.iter().map(move |survival| extended(choice.clone(), *survival))
                })
                .collect();
        }
        let kept = |order| Self { left: vec![Survival::All; unsynced.len()], order: Some(order) };
        let orders = orders(older, unsynced.len()).into_iter().map(kept);
        // The choice that drops everything is `nothing`, which the caller has tried already.
        choices.retain(|left| left.iter().any(|left| *left != Survival::Nothing));
        choices.into_iter().map(|left| Self { left, order: None }).chain(orders).collect()
    }

    /// Cuts the power of a disk.
    pub(crate) fn cut(&self, disk: &SimDisk) {
        let left = |index: usize| self.left.get(index).copied().unwrap_or(Survival::Nothing);
        if let Some(order) = &self.order {
            let mut indexes = order.iter().copied();
            let fate = |one: &Unsynced| left(indexes.next().unwrap_or(usize::MAX)).fate(one);
            return disk.crash_in_order(|_| order.clone(), fate);
        }
        let mut indexes = 0..;
        let current = Cell::new(Survival::Nothing);
        // The disk asks for an operation's outcome first, and then whether its pages are destroyed.
        let fate = |one: &Unsynced| {
            current.set(left(indexes.next().unwrap_or(usize::MAX)));
            current.get().fate(one)
        };
        disk.crash_destroying_pages(fate, |_, _| {
            (current.get() == Survival::Destroyed).then_some(0xa5)
        });
    }
}

/// Returns every permutation of the operations from `older` to `count`, except the issue order.
fn orders(older: usize, count: usize) -> Vec<Vec<usize>> {
    let mut orders = vec![(0..older).collect::<Vec<usize>>()];
    for _ in older..count {
        let longer = |order: Vec<usize>| {
            let unused = (older..count).filter(|index| !order.contains(index)).collect::<Vec<_>>();
            unused.into_iter().map(move |index| [order.as_slice(), &[index]].concat())
        };
        orders = orders.into_iter().flat_map(longer).collect();
    }
    orders.retain(|order| !order.is_sorted());
    orders
}

impl Survival {
    const LETTERS: [(Self, char); 6] = [
        (Self::All, 'k'),
        (Self::Nothing, 'd'),
        (Self::Destroyed, 'x'),
        (Self::FirstSector, 'f'),
        (Self::LastSector, 'l'),
        (Self::EverySecond, 's'),
    ];

    /// Returns the distinct outcomes of `operation`.
    fn possible(operation: &Unsynced) -> Vec<Self> {
        let count = match operation.sectors() {
            // The count selects a prefix of `LETTERS`. Only a write can be destroyed or torn.
            _ if !matches!(operation, Unsynced::Write { .. }) => 2,
            0 | 1 => 3,
            // With two sectors, `EverySecond` equals `FirstSector`.
            2 => 5,
            _ => 6,
        };
        Self::LETTERS[..count].iter().map(|(left, _)| *left).collect()
    }

    fn fate(self, operation: &Unsynced) -> CrashOutcome {
        let last = operation.sectors().saturating_sub(1);
        match self {
            Self::All => CrashOutcome::Keep,
            Self::Nothing | Self::Destroyed => CrashOutcome::Drop,
            Self::FirstSector => operation.tear(SECTOR, |sector| sector == 0),
            Self::LastSector => operation.tear(SECTOR, |sector| sector == last),
            Self::EverySecond => operation.tear(SECTOR, |sector| sector % 2 == 0),
        }
    }
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letter = |left: &Survival| {
            Survival::LETTERS.iter().find(|(one, _)| one == left).map(|(_, c)| *c)
        };
        let letters: String = self.left.iter().filter_map(letter).collect();
        f.write_str(if letters.is_empty() { "-" } else { &letters })?;
        let Some(order) = &self.order else { return Ok(()) };
        let order: Vec<String> = order.iter().map(ToString::to_string).collect();
        write!(f, "@{}", order.join(","))
    }
}

impl FromStr for Choice {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (letters, order) = match text.split_once('@') {
            Some((letters, order)) => (letters, Some(order)),
            None => (text, None),
        };
        let left =
            |letter| Survival::LETTERS.iter().find(|(_, c)| *c == letter).map(|(left, _)| *left);
        let letters = letters.trim_matches('-').chars();
        let order = order.map(|order| order.split(',').map(str::parse).collect::<Result<_, _>>());
        Ok(Self {
            left: letters.map(left).collect::<Option<_>>().ok_or(())?,
            order: order.transpose().map_err(drop)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(sectors: usize) -> Unsynced {
        Unsynced::Write { name: "a".into(), at: 0, len: sectors * SECTOR }
    }

    fn names(unsynced: &[Unsynced]) -> Vec<String> {
        Choice::all(unsynced).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn crash_choices_cover_each_operation_when_few_are_unsynced() {
        assert_eq!(names(&[]), [""; 0]);
        assert_eq!(names(&[write(1)]), ["k", "x"]);
        assert_eq!(names(&[write(2)]), ["k", "x", "f", "l"]);
        let create = Unsynced::Create { name: "a".into() };
        assert_eq!(names(&[create, write(1)]), ["kk", "kd", "kx", "dk", "dx", "kk@1,0"]);
        assert_eq!(names(&[write(3), write(3), write(3)]).len(), 6 * 6 * 6 - 1 + 5);
    }

    #[test]
    fn crash_choices_vary_only_the_newest_of_many_operations() {
        let all = names(&[write(1), write(1), write(1), write(1), write(1)]);
        assert_eq!(all.len(), 2 * 27 - 1 + 5);
        assert!(all.iter().all(|text| text.starts_with("kk") || text.starts_with("dd")));
        assert!(all.contains(&"kkkkk@0,1,4,3,2".to_owned()));
    }

    #[test]
    fn crash_choice_round_trips_through_text() {
        for choice in Choice::all(&[write(1), write(3), write(2)]) {
            assert_eq!(choice.to_string().parse(), Ok(choice));
        }
        assert_eq!("kz".parse::<Choice>(), Err(()));
    }
}
