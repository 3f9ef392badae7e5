//! Counts the operations of a transaction in its encoded form, without allocating.
//!
//! An empty operation takes two bytes in a request, and over a hundred once it is decoded. The
//! count therefore has to come first. `store::validate` applies the same limits to the decoded
//! transaction, and has the last word.

use prost::{
    DecodeError,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use tonic::Code;

use crate::{
    error::Error,
    proto::{Compare, Rejection, RequestOp},
    store::validate::DEPTH_MAX,
};

/// The field numbers of `TxnRequest`.
const COMPARE: u32 = 1;
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
/// The field number of a nested transaction in `RequestOp`.
const NESTED: u32 = 4;

/// The memory of one comparison or operation. A list has space for at least four, and a write
/// makes two copies of its transaction.
const ITEM_BYTES: usize = 6 * size_of::<RequestOp>();
const _: () = assert!(size_of::<Compare>() <= size_of::<RequestOp>());

/// An invalid request up to this size is left to the decoder and the validation. They report the
/// same fault as etcd if there are several, and free the request at once.
const SMALL_BYTES: usize = 4 << 10;

/// A field of a message. Its content is empty unless it has a length.
struct Field<'a> {
    number: u32,
    content: &'a [u8],
}

/// The memory that `txn` takes when it is decoded. Fails if it has too many operations.
pub(super) fn decoded_bytes(txn: &[u8], limit: usize) -> Result<usize, Error> {
    match count(txn, limit, DEPTH_MAX) {
        Ok(items) => Ok(items.saturating_mul(ITEM_BYTES)),
        Err(_) if txn.len() <= SMALL_BYTES => Ok(0),
        Err(error) => Err(error),
    }
}

/// The comparisons and operations at all levels.
fn count(txn: &[u8], allowed: usize, levels: usize) -> Result<usize, Error> {
    let levels = levels.checked_sub(1).ok_or(Rejection::TooManyOperations)?;
    let mut lengths = [0; 3];
    let mut rest = txn;
    while let Some(field) = take_field(&mut rest)? {
        if let COMPARE..=FAILURE = field.number {
            let length = &mut lengths[(field.number - COMPARE) as usize];
            *length += 1;
            if *length > allowed {
                return Err(Rejection::TooManyOperations.into());
            }
        }
    }

    // A nested transaction has what the longest list leaves of the limit.
    let left = allowed - lengths.into_iter().max().unwrap_or(0);
    let mut items = lengths.into_iter().sum();
    let mut rest = txn;
    while let Some(Field { number, content: mut operation }) = take_field(&mut rest)? {
        if number != SUCCESS && number != FAILURE {
            continue;
        }
        while let Some(request) = take_field(&mut operation)? {
            if request.number == NESTED {
                items += count(request.content, left, levels)?;
            }
        }
    }
    Ok(items)
}

fn take_field<'a>(message: &mut &'a [u8]) -> Result<Option<Field<'a>>, Error> {
    if message.is_empty() {
        return Ok(None);
    }
    let (number, wire_type) = decode_key(message).map_err(malformed)?;
    if wire_type != WireType::LengthDelimited {
        skip_field(wire_type, number, message, DecodeContext::default()).map_err(malformed)?;
        return Ok(Some(Field { number, content: &[] }));
    }
    let length = usize::try_from(decode_varint(message).map_err(malformed)?).unwrap_or(usize::MAX);
    let Some(content) = message.split_off(..length) else {
        let reason = "skiff: a field of the transaction exceeds its message";
        return Err(Error::other(Code::InvalidArgument, reason));
    };
    Ok(Some(Field { number, content }))
}

fn malformed(error: DecodeError) -> Error {
    Error::other(Code::InvalidArgument, format_args!("skiff: {error}"))
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::{
        proto::{RangeRequest, TxnRequest, request_op::Request},
        store::validate,
    };

    /// A valid transaction, and the number of its items.
    fn random_txn(rng: &mut fastrand::Rng, levels: usize) -> (TxnRequest, usize) {
        let compare = vec![Compare { key: "k".into(), ..Compare::default() }; rng.usize(..5)];
        let mut items = compare.len();
        let mut txn = TxnRequest { compare, ..TxnRequest::default() };
        for _ in 0..rng.usize(..7) {
            let request = if levels > 0 && rng.bool() {
                let (nested, nested_items) = random_txn(rng, levels - 1);
                items += nested_items;
                Request::RequestTxn(nested)
            } else {
                Request::RequestRange(RangeRequest { key: "k".into(), ..RangeRequest::default() })
            };
            let branch = if rng.bool() { &mut txn.success } else { &mut txn.failure };
            branch.push(RequestOp { request: Some(request) });
            items += 1;
        }
        (txn, items)
    }

    #[test]
    fn the_count_agrees_with_the_validation_of_the_decoded_transaction() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..300 {
            let (txn, items) = random_txn(&mut rng, 3);
            let limit = rng.usize(1..20);
            let expected = validate::txn(&txn, limit).ok().map(|()| items);
            assert_eq!(count(&txn.encode_to_vec(), limit, DEPTH_MAX).ok(), expected);
        }
    }

    #[test]
    fn a_nested_transaction_cannot_reach_beyond_its_operation() {
        // The decoder would read all the empty operations before it noticed the wrong length.
        let txn = [&b"\x12\x03\x22\x80\x40"[..], &b"\x12\x00".repeat(4096)].concat();
        assert!(matches!(decoded_bytes(&txn, usize::MAX), Err(Error::Other(..))));
    }
}
