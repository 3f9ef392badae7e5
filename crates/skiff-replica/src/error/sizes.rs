//! The sizes of `Busy` and `TooLarge` on the wire.
//!
//! A refusal has no field for them, so every release reads them from its text. These texts are
//! therefore part of the wire format, and separate from the errors' messages, which may be reworded.

pub(super) fn write_busy(bytes: usize) -> String {
    format!("too many pending requests ({bytes} bytes): try again later")
}

pub(super) fn write_too_large(size: usize, limit: usize) -> String {
    format!("the command is too large: {size} bytes, the limit is {limit}")
}

/// The numbers in a refusal's text, in order.
pub(super) fn read(text: &str) -> Vec<usize> {
    let words = text.split(|c: char| !c.is_ascii_digit());
    words.filter_map(|word| word.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use skiff_transport::Refusal;

    use crate::error::Refused;

    #[test]
    fn sizes_survive_the_wire() {
        for size in [0, 7, usize::MAX] {
            for refused in [Refused::Busy { bytes: size }, Refused::TooLarge { size, limit: 3 }] {
                assert_eq!(Refused::from(Refusal::from(refused.clone())), refused);
            }
        }
    }
}
