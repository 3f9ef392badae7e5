//! SQLite's mathematical functions, which its bundled build omits.
//!
//! SQLite's own would call the platform's C library, whose last bits differ between systems. These
//! use the `libm` crate, which runs the same code everywhere. As in SQLite, an argument that is no
//! number, or is outside the domain, gives null.
//!
//! A stored command that was rejected for calling one must be rejected again in a replay. So the
//! write connection keeps the functions only under the second rules.

use std::{collections::BTreeSet, f64::consts::PI};

use rusqlite::{
    Connection, Result,
    functions::{Context, FunctionFlags},
    types::{Value, ValueRef},
};

use self::Function::{Binary, Constant, Rounding, Unary};

#[derive(Clone, Copy)]
enum Function {
    Constant(f64),
    /// Returns an integer unchanged.
    Rounding(fn(f64) -> f64),
    Unary(fn(f64) -> f64),
    Binary(fn(f64, f64) -> f64),
}

const FUNCTIONS: &[(&str, Function)] = &[
    ("acos", Unary(libm::acos)),
    ("acosh", Unary(libm::acosh)),
    ("asin", Unary(libm::asin)),
    ("asinh", Unary(libm::asinh)),
    ("atan", Unary(libm::atan)),
    ("atan2", Binary(libm::atan2)),
    ("atanh", Unary(libm::atanh)),
    ("ceil", Rounding(libm::ceil)),
    ("ceiling", Rounding(libm::ceil)),
    ("cos", Unary(libm::cos)),
    ("cosh", Unary(libm::cosh)),
    ("degrees", Unary(|x| x * (180.0 / PI))),
    ("exp", Unary(libm::exp)),
    ("floor", Rounding(libm::floor)),
    ("ln", Unary(|x| libm::log(positive(x)))),
    ("log", Binary(logarithm)),
    ("log", Unary(|x| libm::log10(positive(x)))),
    ("log10", Unary(|x| libm::log10(positive(x)))),
    ("log2", Unary(|x| libm::log2(positive(x)))),
    ("mod", Binary(libm::fmod)),
    ("pi", Constant(PI)),
    ("pow", Binary(libm::pow)),
    ("power", Binary(libm::pow)),
    ("radians", Unary(|x| x * (PI / 180.0))),
    ("sin", Unary(libm::sin)),
    ("sinh", Unary(libm::sinh)),
    ("sqrt", Unary(libm::sqrt)),
    ("tan", Unary(libm::tan)),
    ("tanh", Unary(libm::tanh)),
    ("trunc", Rounding(libm::trunc)),
];

/// Adds the functions whose names are not taken, so an application's own `floor` keeps its results.
pub(crate) fn register(db: &Connection) -> Result<()> {
    let mut names: BTreeSet<&str> = FUNCTIONS.iter().map(|(name, _)| *name).collect();
    db.pragma_query(None, "function_list", |row| {
        names.remove(row.get_ref(0)?.as_str()?);
        Ok(())
    })?;
    let flags = FunctionFlags::SQLITE_UTF8
        | FunctionFlags::SQLITE_DETERMINISTIC
        | FunctionFlags::SQLITE_INNOCUOUS;
    for &(name, function) in FUNCTIONS.iter().filter(|(name, _)| names.contains(name)) {
        db.create_scalar_function(name, function.arguments(), flags, move |context| {
            Ok(function.call(context))
        })?;
    }
    Ok(())
}

impl Function {
    const fn arguments(self) -> i32 {
        match self {
            Constant(_) => 0,
            Rounding(_) | Unary(_) => 1,
            Binary(_) => 2,
        }
    }

    /// SQLite turns a result that is not a number into null.
    fn call(self, context: &Context<'_>) -> Option<Value> {
        let real = |position| match number(context.get_raw(position))? {
            Value::Integer(integer) => Some(integer as f64),
            Value::Real(real) => Some(real),
            _ => None,
        };
        Some(match self {
            Constant(value) => Value::Real(value),
            Rounding(round) => match number(context.get_raw(0))? {
                Value::Real(real) => Value::Real(round(real)),
                integer => integer,
            },
            Unary(function) => Value::Real(function(real(0)?)),
            Binary(function) => Value::Real(function(real(0)?, real(1)?)),
        })
    }
}

fn number(value: ValueRef<'_>) -> Option<Value> {
    match value {
        ValueRef::Integer(integer) => Some(Value::Integer(integer)),
        ValueRef::Real(real) => Some(Value::Real(real)),
        // Rust would also parse words such as `inf`.
        ValueRef::Text(text) if text.iter().any(u8::is_ascii_digit) => {
            let text = str::from_utf8(text).ok()?.trim_ascii();
            text.parse().map(Value::Integer).or_else(|_| text.parse().map(Value::Real)).ok()
        }
        _ => None,
    }
}

fn positive(x: f64) -> f64 {
    if x > 0.0 { x } else { f64::NAN }
}

fn logarithm(base: f64, x: f64) -> f64 {
    if base == 1.0 { f64::NAN } else { libm::log(positive(x)) / libm::log(positive(base)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_of_the_application_keeps_its_name() {
        let db = Connection::open_in_memory().unwrap();
        db.create_scalar_function("FLOOR", -1, FunctionFlags::SQLITE_UTF8, |_| Ok(7)).unwrap();
        register(&db).unwrap();
        assert_eq!(db.query_row("SELECT floor(1.5)", [], |row| row.get(0)), Ok(7));
    }
}
