//! The KV service.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use skiff::tls::Role;
use tokio::time::Instant;

use super::{Caller, Output, Service, User};
use crate::{
    Store,
    error::Error,
    proto::{
        CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, HeaderResponse, Outcome,
        PutRequest, PutResponse, RangeRequest, RangeResponse, Rejection, ResponseHeader,
        TxnRequest, TxnResponse, command::Kind, request_op::Request,
    },
    read::Reader,
    store::validate::{self, has_operation, requests},
};

impl Service {
    pub(super) async fn range(
        self: &Arc<Self>,
        user: &User,
        range: RangeRequest,
        output: &Output,
    ) -> Result<Bytes, Error> {
        validate::range(&range)?;
        let store = self.view(range.serializable).await?;
        store.auth().grants(user)?.read(&range.key, &range.range_end)?;
        store.check_not_corrupt()?;
        let header = self.backend.header(store.revision());
        self.respond(store, output, move |reader| {
            Ok(RangeResponse { header, ..reader.range(&range)? })
        })
        .await
    }

    pub(super) async fn put(
        &self,
        user: &User,
        put: PutRequest,
        deadline: Option<Instant>,
        output: &Output,
    ) -> Result<Bytes, Error> {
        let outcome = self.backend.execute_until(user, Kind::Put(put.clone()), deadline).await?;
        if !put.prev_kv {
            let header = self.backend.header(outcome.revision);
            return output.one(PutResponse { header, prev_kv: None }).await;
        }
        Box::pin(self.respond_to_write(outcome, output, move |reader, outcome, header| {
            Ok(PutResponse { header, ..reader.applied_put(&put, outcome)? })
        }))
        .await
    }

    pub(super) async fn delete(
        &self,
        user: &User,
        delete: DeleteRangeRequest,
        deadline: Option<Instant>,
        output: &Output,
    ) -> Result<Bytes, Error> {
        let outcome =
            self.backend.execute_until(user, Kind::Delete(delete.clone()), deadline).await?;
        self.respond_to_write(outcome, output, move |reader, outcome, header| {
            Ok(DeleteRangeResponse { header, ..reader.applied_delete(&delete, outcome)? })
        })
        .await
    }

    /// Serves a transaction. One with a put or a delete in any branch goes through the log. Any
    /// other is read from a clone of the store.
    pub(super) async fn txn(
        self: &Arc<Self>,
        user: &User,
        txn: TxnRequest,
        caller: &Caller,
        deadline: Option<Instant>,
        output: &Output,
    ) -> Result<Bytes, Error> {
        if has_operation(&txn, |request| !matches!(request, Request::RequestRange(_))) {
            caller.authorize(Role::Write, user, "Txn")?;
            let command = validate::txn_command(txn.clone(), self.settings.max_txn_ops)?;
            let outcome = self.backend.execute_until(user, command, deadline).await?;
            let build = move |reader: &mut Reader<'_>, outcome: &Outcome, header| {
                Ok(TxnResponse { header, ..reader.applied_txn(&txn, outcome)? })
            };
            return self.respond_to_write(outcome, output, build).await;
        }
        validate::txn(&txn, self.settings.max_txn_ops)?;
        // etcd orders a nested transaction through its log, whatever its ranges ask for.
        let is_local =
            |request: &Request| matches!(request, Request::RequestRange(it) if it.serializable);
        // A transaction that only compares has no range that could ask for a stale read.
        let is_serializable = has_operation(&txn, |_| true)
            && requests(&txn.success).chain(requests(&txn.failure)).all(is_local);
        let store = self.view(is_serializable).await?;
        store.auth().grants(user)?.txn(store.leases(), &txn)?;
        store.check_not_corrupt()?;
        let header = self.backend.header(store.revision());
        self.respond(store, output, move |reader| {
            Ok(TxnResponse { header, ..reader.read_txn(&txn)? })
        })
        .await
    }

    pub(super) async fn compact(
        &self,
        user: &User,
        request: CompactionRequest,
    ) -> Result<HeaderResponse, Error> {
        self.execute(user, Kind::Compact(request)).await
    }

    /// Executes a command whose response has only a header.
    pub(super) async fn execute(
        &self,
        user: &User,
        command: Kind,
    ) -> Result<HeaderResponse, Error> {
        let outcome = self.backend.execute(user, command).await?;
        Ok(HeaderResponse { header: self.backend.header(outcome.revision) })
    }

    /// A clone of the store to read from. In etcd's terms, a *serializable* read is a local one,
    /// which may be stale. Other reads are linearizable, and those that arrive together share one.
    pub(super) async fn view(self: &Arc<Self>, is_serializable: bool) -> Result<Arc<Store>, Error> {
        if is_serializable {
            return self.backend.local().await.map(Arc::new);
        }
        let service = Arc::clone(self);
        self.reads.share(move || async move { service.backend.latest().await }).await
    }

    /// Builds the response to a command that was applied. No error may suggest that it was not.
    async fn respond_to_write<M: Message + 'static>(
        &self,
        outcome: Outcome,
        output: &Output,
        build: impl Fn(&mut Reader<'_>, &Outcome, Option<ResponseHeader>) -> Result<M, Error>
        + Send
        + Sync
        + 'static,
    ) -> Result<Bytes, Error> {
        let store = self.backend.after(&outcome).await?;
        let header = self.backend.header(outcome.revision);
        let response = self.respond(store, output, move |reader| build(reader, &outcome, header));
        response.await.map_err(|error| match error {
            Error::ResponseTooLarge | Error::Rejected(Rejection::TooManyKeys) => {
                Error::AppliedButTooLarge
            }
            _ => Error::Timeout,
        })
    }
}
