//! RangeStream.

use prost::Message;
use skiff_etcd::proto::*;
use tonic::Code;

use crate::{
    client::{Duplex, assert_error},
    cluster::Member,
    requests::{put_many, range},
};

#[tokio::test]
async fn the_chunks_are_bounded_and_merge_into_the_range_at_one_revision() {
    let client = Member::alone().await.client;
    client.txn(put_many("k", 3000)).await.unwrap();
    for number in 0..12 {
        client.put(&format!("k{number}"), vec![1; 100_000]).await;
    }
    let all = || range("k*");
    let limited =
        [-1, 1, 2999, 3000, 3001].map(|limit| RangeRequest { limit, revision: 2, ..all() });
    let partial =
        [RangeRequest { keys_only: true, ..all() }, RangeRequest { count_only: true, ..all() }];
    for request in [all(), range("none")].into_iter().chain(limited).chain(partial) {
        let expected = client.range(request.clone()).await.unwrap();
        let mut chunks: Duplex<_, RangeStreamResponse> =
            client.stream("KV/RangeStream", request.clone(), false).await.unwrap();
        client.put("kz", "later").await;
        let mut merged = RangeResponse::default();
        while let Some(chunk) = chunks.try_next().await.unwrap() {
            assert_eq!((merged.header, merged.count, merged.more), (None, 0, false));
            assert!(chunk.encoded_len() < 256 << 10);
            merged.merge(&chunk.range_response.unwrap().encode_to_vec()[..]).unwrap();
        }
        assert!(merged == expected, "{request:?}");
    }
    client.compact(3).await;
    for (request, code, text) in [
        (RangeRequest { revision: 2, ..all() }, Code::OutOfRange, "compacted"),
        (RangeRequest { sort_order: 2, ..all() }, Code::Unimplemented, "use Range"),
        (RangeRequest { min_mod_revision: 2, ..all() }, Code::Unimplemented, "use Range"),
    ] {
        assert_error(client.call::<Empty>("KV/RangeStream", request).await, code, text);
    }
}
