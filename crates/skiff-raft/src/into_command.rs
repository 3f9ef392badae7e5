//! The values that a call accepts as a command.

use std::any::type_name;

use skiff_replica::{CommandError, Outcome};

/// A value that stands for a command of type `C`: any value that converts [`Into`] it, or an integer
/// literal. The compiler infers `By`.
#[diagnostic::on_unimplemented(message = "`{Self}` does not convert into the command type `{C}`")]
pub trait IntoCommand<C, By> {
    /// Converts the value.
    #[doc(hidden)]
    fn into_command(self) -> Result<C, CommandError>;
}

/// The conversion by [`Into`].
#[derive(Debug)]
#[expect(unnameable_types, reason = "only the compiler chooses it")]
pub enum ByInto {}

/// The conversion of an integer literal. Rust reads that as an `i32` if several types would do.
#[derive(Debug)]
#[expect(unnameable_types, reason = "only the compiler chooses it")]
pub enum ByLiteral {}

impl<C, T: Into<C>> IntoCommand<C, ByInto> for T {
    #[inline]
    fn into_command(self) -> Result<C, CommandError> {
        Ok(self.into())
    }
}

macro_rules! literals {
    ($($type:ty),*) => {$(
        impl IntoCommand<$type, ByLiteral> for i32 {
            fn into_command(self) -> Result<$type, CommandError> {
                self.try_into().map_err(|_| CommandError::Undecodable {
                    reason: format!("{self} is outside the range of `{}`", type_name::<$type>()),
                    outcome: Outcome::NotApplied,
                })
            }
        }
    )*};
}

literals!(u16, u32, u64, u128, usize, i16, isize);
