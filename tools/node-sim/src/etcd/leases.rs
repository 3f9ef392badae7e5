//! The life of a lease.
//!
//! A server applies a grant or a renewal after its request was sent. The lease must therefore last
//! for its TTL from the time of that request, and no response before then may report it as gone.

use std::time::Duration;

use skiff_etcd::proto::{
    Empty, HeaderResponse, LeaseGrantRequest, LeaseId, LeaseLeasesResponse, LeaseResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest,
};
use skiff_sim_kernel::now;
use tokio::time::sleep;
use tonic::Code;

use super::{
    connection::{Connection, Result},
    requests::Keys,
};

/// The workload asks for no longer TTL, in seconds. Only a server grants longer leases, for locks.
pub(super) const TTL_MAX: i64 = 4;

pub(super) struct Lease {
    pub(super) id: i64,
    /// The lease must exist until this time.
    safe_until: Duration,
    /// A response has reported the lease as gone.
    has_ended: bool,
}

impl Lease {
    pub(super) async fn grant(etcd: &mut Connection) -> Result<Self> {
        let id = if etcd.rng.bool() { 0 } else { etcd.world.unique().into() };
        let ttl = etcd.rng.i64(0..=TTL_MAX);
        let sent = now();
        let granted: LeaseResponse =
            etcd.call("Lease/LeaseGrant", LeaseGrantRequest { ttl, id }).await?;
        let is_as_asked = granted.ttl >= ttl && (id == 0 || granted.id == id);
        require!(is_as_asked, Leases, "lease {id} for {ttl} s was granted as {granted:?}");
        let safe_until = sent + Duration::from_secs(granted.ttl.unsigned_abs());
        Ok(Self { id: granted.id, safe_until, has_ended: false })
    }

    /// Checks what a linearizable response has just reported.
    fn observe(&mut self, exists: bool) {
        let Self { id, safe_until, has_ended } = *self;
        require!(!(exists && has_ended), Leases, "lease {id} has returned");
        let is_early = !exists && !has_ended && now() < safe_until;
        require!(!is_early, Leases, "lease {id} has ended before {safe_until:?}");
        self.has_ended = !exists;
    }

    async fn attach(&mut self, etcd: &mut Connection, key: String) -> Result {
        let put = PutRequest { lease: self.id, ..etcd.new_put(key) };
        match etcd.put(put).await {
            Ok(_) => self.observe(true),
            Err(status) if status.code() == Code::NotFound => self.observe(false),
            Err(status) => return Err(status),
        }
        Ok(())
    }

    async fn keep_alive(&mut self, etcd: &mut Connection) -> Result {
        let request = LeaseId { id: self.id };
        let mut sent = now();
        let mut stream =
            etcd.open::<_, LeaseResponse>("Lease/LeaseKeepAlive", request, true).await?;
        for _ in 0..etcd.rng.u32(1..4) {
            let ttl = stream.expect().await?.ttl;
            self.observe(ttl > 0);
            self.safe_until = self.safe_until.max(sent + Duration::from_secs(ttl.unsigned_abs()));
            etcd.pause(1_500).await;
            // The last renewal is abandoned in flight.
            sent = now();
            stream.send(request);
        }
        Ok(())
    }

    async fn look_up(&mut self, etcd: &mut Connection) -> Result {
        let exists = if etcd.one_in(3) {
            list(etcd).await?.contains(&self.id)
        } else {
            time_to_live(etcd, self.id).await?.ttl >= 0
        };
        self.observe(exists);
        Ok(())
    }

    pub(super) async fn revoke(&mut self, etcd: &Connection) -> Result {
        // The revocation may take effect even if it fails.
        self.safe_until = Duration::ZERO;
        etcd.call::<HeaderResponse>("Lease/LeaseRevoke", LeaseId { id: self.id }).await?;
        self.has_ended = true;
        Ok(())
    }
}

pub(super) async fn list(etcd: &Connection) -> Result<Vec<i64>> {
    let response: LeaseLeasesResponse = etcd.call("Lease/LeaseLeases", Empty {}).await?;
    Ok(response.leases.iter().map(|lease| lease.id).collect())
}

pub(super) async fn time_to_live(etcd: &Connection, id: i64) -> Result<LeaseTimeToLiveResponse> {
    etcd.call("Lease/LeaseTimeToLive", LeaseTimeToLiveRequest { id, keys: true }).await
}

pub(super) async fn live(etcd: &mut Connection) -> Result {
    let mut lease = Lease::grant(etcd).await?;
    let directory = format!("lease/{}", etcd.world.unique());
    let mut attached = 0;
    for number in 0..etcd.rng.u32(..3) {
        lease.attach(etcd, format!("{directory}/{number}")).await?;
        attached += 1;
    }
    for _ in 0..etcd.rng.u32(..3) {
        etcd.switch_server();
        // The lease must also outlast the failure of a renewal.
        let _checked =
            if etcd.one_in(3) { lease.look_up(etcd).await } else { lease.keep_alive(etcd).await };
    }
    if etcd.one_in(3) {
        lease.revoke(etcd).await?;
    } else {
        // An early end shows best just before the TTL has passed.
        let margin = etcd.duration(400);
        sleep(lease.safe_until.saturating_sub(now() + margin)).await;
    }
    for _ in 0..3 {
        etcd.switch_server();
        lease.look_up(etcd).await?;
        let count = etcd.range(Keys::below(&directory).range()).await?.count;
        if attached > 0 {
            // The keys exist exactly as long as the lease.
            require!([0, attached].contains(&count), Leases, "{directory} has {count} keys");
            lease.observe(count > 0);
        }
        if lease.has_ended {
            break;
        }
        sleep(Duration::from_millis(700)).await;
    }
    Ok(())
}
