//! Chooses requests, sends them to both servers and compares the responses.

use std::mem;

use bytes::Bytes;
use skiff_etcd::proto::{request_op::Request as Operation, *};

use super::{
    Checked,
    api::{Reply, Request, Response},
    compare,
    coverage::Coverage,
    exemptions,
    generate::{Generator, LONG_TTL, WIDE_KEYS, WIDE_RANGE, operation, wide_key},
    servers::Servers,
    watch::{History, Pair},
};

const PHASE_REQUESTS: u64 = 500;
const STREAMS: usize = 3;
/// The most watches on one stream.
const WATCHES_MAX: usize = 4;
/// The names of locks and elections. No random key has one as its prefix.
const NAMES: [&str; 2] = ["lock", "lock\0"];

pub(crate) struct Run<'a> {
    pub(crate) requests: u64,
    pub(crate) coverage: Coverage,
    servers: &'a Servers,
    random: Generator,
    /// The Skiff nodes that are known to have applied the last write.
    current: Vec<usize>,
    history: History,
    streams: Vec<Pair>,
    /// The last contender for each of the [`NAMES`].
    contenders: [LeaderKey; NAMES.len()],
}

impl<'a> Run<'a> {
    pub(crate) async fn new(servers: &'a Servers, seed: u64) -> Self {
        Self {
            requests: 0,
            coverage: Coverage::default(),
            servers,
            random: Generator::new(seed),
            current: (0..servers.skiff.len()).collect(),
            history: History::start(&servers.etcd).await,
            streams: Vec::new(),
            contenders: NAMES.map(|_| LeaderKey { rev: 1, lease: 1, ..LeaderKey::default() }),
        }
    }

    /// Sends some hundred requests, with new watch streams.
    pub(crate) async fn phase(&mut self, phase: u64) -> Checked {
        let Servers { etcd, skiff, .. } = self.servers;
        let end = self.requests + PHASE_REQUESTS;
        self.streams =
            skiff.iter().cycle().take(STREAMS).map(|node| Pair::open(etcd, node)).collect();
        self.random.is_wide = phase % 4 == 1;
        if self.random.is_wide {
            self.fill().await?;
        } else if phase % 64 == 2 {
            self.large_values().await?;
        }
        while self.requests < end {
            self.step().await?;
        }
        if self.random.is_wide {
            self.delete_range(WIDE_RANGE).await?;
        }
        self.catch_up_all().await?;
        for pair in mem::take(&mut self.streams) {
            pair.close(&self.history, &mut self.coverage).await?;
        }
        Ok(())
    }

    async fn step(&mut self) -> Checked {
        let random = &mut self.random;
        let request = match random.rng.u32(..1000) {
            0..220 => Request::Range(random.range()),
            220..450 => Request::Put(random.put()),
            450..500 => Request::DeleteRange(random.delete()),
            500..780 => Request::Txn(random.txn()),
            780..815 => Request::LeaseGrant(random.grant()),
            815..823 => Request::LeaseRevoke(LeaseId { id: random.lease() }),
            823..835 => Request::LeaseKeepAlive(LeaseId { id: random.lease() }),
            835..855 => {
                let id = random.lease();
                let keys = !random.one_in(4);
                Request::LeaseTimeToLive(LeaseTimeToLiveRequest { id, keys })
            }
            855..862 => Request::LeaseLeases(Empty {}),
            862..868 => return self.transient_lease().await,
            868..876 => return self.compact().await,
            876..882 => return self.page().await,
            882..940 => return self.contend().await,
            _ => return self.watch().await,
        };
        self.send(request).await.map(drop)
    }

    /// Returns the response, or `None` for an error.
    async fn send(&mut self, request: Request) -> Checked<Option<Response>> {
        let [etcd, _] = self.send_to_both(request).await?;
        Ok(etcd.ok())
    }

    /// Returns the replies of etcd and Skiff, with nothing erased.
    async fn send_to_both(&mut self, request: Request) -> Checked<[Reply; 2]> {
        self.requests += 1;
        // One draw for any number of nodes, so that a seed gives the same requests.
        let draw = usize::from(self.random.rng.u16(..));
        let node = match request.is_serializable() {
            true => self.current[draw % self.current.len()],
            false => draw % self.servers.skiff.len(),
        };
        let Servers { etcd, skiff, .. } = self.servers;
        let replies: [Reply; 2] =
            tokio::join!(etcd.call(request.clone()), skiff[node].call(request.clone())).into();
        let [mut etcd, mut skiff] = replies.clone();
        exemptions::erase(&request, &mut etcd, &mut skiff);
        compare(&request, &etcd, &skiff)?;
        self.coverage.record(&request, &etcd);
        if let Ok(mut response) = etcd {
            let revision = response.header().map_or(0, |header| header.revision);
            self.random.revision = self.random.revision.max(revision);
            self.current.retain(|other| request.is_read() && *other != node);
            self.current.push(node);
            if let Response::Range(range) = response
                && let Some(kv) = range.kvs.into_iter().next()
            {
                self.random.sample = kv;
            }
        }
        Ok(replies)
    }

    async fn delete_range(&mut self, (key, end): (&'static str, &'static str)) -> Checked {
        let delete = DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: true };
        self.send(Request::DeleteRange(delete)).await.map(drop)
    }

    /// Puts all keys of a wide phase, in random order.
    async fn fill(&mut self) -> Checked {
        let mut keys: Vec<_> = (0..WIDE_KEYS).map(wide_key).collect();
        self.random.rng.shuffle(&mut keys);
        for chunk in keys.chunks(self.random.pick(&[20, 50, 128])) {
            let put = |key: &Bytes| {
                let key = key.clone();
                let value = self.random.value();
                operation(Operation::RequestPut(PutRequest { key, value, ..PutRequest::default() }))
            };
            let txn =
                TxnRequest { success: chunk.iter().map(put).collect(), ..TxnRequest::default() };
            self.send(Request::Txn(txn)).await?;
        }
        Ok(())
    }

    /// Reads all keys in pages at one revision, with writes in between.
    async fn page(&mut self) -> Checked {
        let mut range = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            limit: self.random.rng.i64(10..40) * if self.random.is_wide { 3 } else { 1 },
            revision: self.random.revision,
            ..RangeRequest::default()
        };
        while let Some(Response::Range(page)) = self.send(Request::Range(range.clone())).await?
            && let Some(last) = page.kvs.last().filter(|_| page.more)
        {
            range.key = [&last.key[..], &[0]].concat().into();
            let write = match self.random.rng.bool() {
                true => Request::Put(self.random.put()),
                false => Request::DeleteRange(self.random.delete()),
            };
            self.send(write).await?;
        }
        Ok(())
    }

    /// Sends too large a request, and makes a revision that needs fragments.
    async fn large_values(&mut self) -> Checked {
        let range @ (key, end) = ("large/", "large0");
        let put = |index: u32, length| {
            let key = format!("{key}{index}").into();
            let value = vec![b'v'; length].into();
            Request::Put(PutRequest { key, value, ..PutRequest::default() })
        };
        self.send(put(0, 1600 << 10)).await?;
        for index in 0..5 {
            self.send(put(index, 500 << 10)).await?;
        }
        self.catch_up(0).await?;
        for fragment in [true, false] {
            self.requests += 1;
            let key = key.into();
            let range_end = end.into();
            let watch = WatchCreateRequest {
                key,
                range_end,
                prev_kv: true,
                fragment,
                ..WatchCreateRequest::default()
            };
            self.streams[0].create(watch, &self.history, &mut self.coverage).await?;
        }
        self.delete_range(range).await?;
        self.compact_to(self.random.revision).await
    }

    /// Grants a lease with a short TTL or an ID of the server's choice, and revokes it at once.
    async fn transient_lease(&mut self) -> Checked {
        let ttl = self.random.pick(&[i64::MIN, -1, 0, 1, 2, 3, LONG_TTL]);
        let id = self.random.pick(&[0, 99]);
        let replies = self.send_to_both(Request::LeaseGrant(LeaseGrantRequest { ttl, id })).await?;
        for (client, reply) in [&self.servers.etcd, &self.servers.skiff[0]].into_iter().zip(replies)
        {
            if let Ok(Response::LeaseGrant(LeaseResponse { id, .. })) = reply {
                let _may_have_expired = client.call(Request::LeaseRevoke(LeaseId { id })).await;
            }
        }
        Ok(())
    }

    async fn compact(&mut self) -> Checked {
        let revision = self.random.some_revision();
        self.compact_to(revision).await
    }

    async fn compact_to(&mut self, revision: i64) -> Checked {
        if (self.random.compacted + 1..=self.random.revision).contains(&revision) {
            self.catch_up_all().await?;
            for pair in &mut self.streams {
                pair.settle(&self.history, &mut self.coverage).await?;
            }
        }
        let request = CompactionRequest { revision, physical: self.random.one_in(4) };
        if self.send(Request::Compact(request)).await?.is_some() {
            self.random.compacted = revision;
            self.history.compact(revision);
        }
        Ok(())
    }

    /// Sends a request of the Lock or Election service that cannot block.
    async fn contend(&mut self) -> Checked {
        let index = self.random.rng.usize(..NAMES.len());
        let name = Bytes::from(NAMES[index]);
        let value = self.random.value();
        let mut leader = self.contenders[index].clone();
        let request = match self.random.rng.u32(..12) {
            choice @ 0..4 => {
                let key = [&name, &b"/"[..]].concat();
                let range_end = [&name, &b"0"[..]].concat();
                let all = RangeRequest {
                    key: key.into(),
                    range_end: range_end.into(),
                    ..RangeRequest::default()
                };
                let Some(Response::Range(held)) = self.send(Request::Range(all)).await? else {
                    return Ok(());
                };
                if let Some(own) = held.kvs.first() {
                    let value = exemptions::changed_value(value, &own.value);
                    Request::Campaign(CampaignRequest { name, lease: leader.lease, value })
                } else {
                    leader.lease = self.random.lease();
                    match choice {
                        0 | 1 => Request::Lock(LockRequest { name, lease: leader.lease }),
                        _ => {
                            Request::Campaign(CampaignRequest { name, lease: leader.lease, value })
                        }
                    }
                }
            }
            4 => Request::Unlock(UnlockRequest { key: leader.key.clone() }),
            5..7 => Request::Leader(LeaderRequest { name }),
            choice => {
                let rev = self.random.pick(&[leader.rev, leader.rev, leader.rev, leader.rev + 1]);
                let leader = (!self.random.one_in(8)).then(|| LeaderKey { rev, ..leader.clone() });
                match choice {
                    7..10 => Request::Proclaim(ProclaimRequest { leader, value }),
                    _ => Request::Resign(ResignRequest { leader }),
                }
            }
        };
        self.contenders[index] = match self.send(request).await? {
            Some(Response::Campaign(won)) => won.leader.unwrap(),
            Some(Response::Lock(lock)) => {
                LeaderKey { key: lock.key, rev: self.random.revision, ..leader }
            }
            _ => return Ok(()),
        };
        // Random deletes and revocations soon remove the key.
        if self.random.rng.bool() {
            let leader = Some(self.contenders[index].clone());
            let value = self.random.value();
            self.send(Request::Proclaim(ProclaimRequest { leader, value })).await?;
            self.send(Request::Leader(LeaderRequest { name: NAMES[index].into() })).await?;
        }
        Ok(())
    }

    async fn watch(&mut self) -> Checked {
        self.requests += 1;
        let stream = self.random.rng.usize(..STREAMS);
        self.catch_up(stream).await?;
        let Self { random, history, coverage, streams, .. } = self;
        let pair = &mut streams[stream];
        let choice = random.rng.u32(..20);
        let ids = pair.ids();
        match choice {
            0 | 1 => pair.progress(history, coverage).await,
            2 => pair.cancel(random.rng.i64(0..8), history, coverage).await,
            _ if ids.len() >= WATCHES_MAX => {
                pair.cancel(random.pick(&ids), history, coverage).await
            }
            _ => pair.create(random.watch(), history, coverage).await,
        }
    }

    /// Brings the history and the Skiff node of a stream to the current revision.
    async fn catch_up(&mut self, stream: usize) -> Checked {
        let node = stream % self.servers.skiff.len();
        if !self.current.contains(&node) {
            let reply = self.servers.skiff[node].barrier().await;
            reply.map_err(|error| format!("a read failed on Skiff node {node}: {error:?}"))?;
            self.current.push(node);
        }
        self.history.advance(self.random.revision).await
    }

    async fn catch_up_all(&mut self) -> Checked {
        for stream in 0..STREAMS {
            self.catch_up(stream).await?;
        }
        Ok(())
    }
}
