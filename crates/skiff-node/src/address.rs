//! Address validation for the built-in transport. The results have no surrounding whitespace.

use napi::bindgen_prelude::{Error, Result};
use napi_derive::napi;
use skiff::{Address, AddressError};

/// Parses an address to listen on.
///
/// # Errors
///
/// If `text` is not `HOST:PORT`.
#[napi]
pub fn parse_listen_address(text: String) -> Result<String> {
    Address::listen(&text).map(String::from).map_err(to_js)
}

/// Parses an address to dial.
///
/// # Errors
///
/// If `text` is not `HOST:PORT`, or has port 0.
#[napi]
pub fn parse_dial_address(text: String) -> Result<String> {
    Address::dial(&text).map(String::from).map_err(to_js)
}

/// Parses an address to advertise.
///
/// # Errors
///
/// If `text` is not `HOST:PORT`, or has a wildcard host or port 0.
#[napi]
pub fn parse_address(text: String) -> Result<String> {
    text.parse::<Address>().map(String::from).map_err(to_js)
}

/// Parses addresses to dial that are separated by commas or whitespace.
///
/// # Errors
///
/// If an item cannot be dialled.
#[napi]
pub fn parse_addresses(text: String) -> Result<Vec<String>> {
    Ok(Address::list(&text).map_err(to_js)?.into_iter().map(String::from).collect())
}

fn to_js(error: AddressError) -> Error {
    Error::from_reason(error.to_string())
}
