//! Independent random streams per subsystem, so that an extra draw in one does not affect others.

use fastrand::Rng;

/// The streams of one run. The network owns stream 1.
#[derive(Clone, Debug)]
pub(crate) struct Streams {
    /// Disk latencies, and which unsynced operations survive a power cut.
    pub(crate) disk: Rng,
    /// Starts and restarts, state machine behaviour and identities.
    pub(crate) process: Rng,
    /// Client behaviour, such as which node receives a request.
    pub(crate) client: Rng,
    /// Which pages a power cut destroys.
    pub(crate) pages: Rng,
}

impl Streams {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            disk: stream(seed, 2),
            process: stream(seed, 3),
            client: stream(seed, 4),
            pages: stream(seed, 5),
        }
    }
}

/// Derives stream `number` from `seed`.
pub(crate) fn stream(seed: u64, number: u64) -> Rng {
    Rng::with_seed(mix(seed ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
}

/// Mixes the bits of `number` (the SplitMix64 finalizer).
pub(crate) const fn mix(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Extends a random number to 128 bits.
pub(crate) fn wide(low: u64) -> u128 {
    u128::from(mix(low)) << 64 | u128::from(low)
}

/// Returns `true` with a probability of `millionths` per million.
pub(crate) fn chance(random: &mut Rng, millionths: u32) -> bool {
    millionths > 0 && random.u32(0..1_000_000) < millionths
}

pub(crate) fn one_in(random: &mut Rng, count: u32) -> bool {
    random.u32(0..count) == 0
}

pub(crate) fn pick<T: Copy>(random: &mut Rng, from: &[T]) -> T {
    from[random.usize(0..from.len())]
}
