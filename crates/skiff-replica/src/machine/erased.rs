//! The applier without its state machine's type, so that a driver is compiled only once.

use std::any::Any;

use bytes::Bytes;
use skiff_core::{Index, LogTime, NodeId, Position};
use skiff_storage::{SnapshotMeta, SnapshotSource, SnapshotStore};

use super::{
    Answer, Applier, Checkpoint, Emitted, MachineResults, ResultsKey, SnapshotWriter, Snapshots,
    StartedDigest, StateDigest, chunks::restore_opened,
};
use crate::{sessions::Sessions, types::MachineError};

/// Declares the trait, and implements each listed method with the applier's own.
macro_rules! erased_applier {
    ($(fn $name:ident(self: $self:ty $(, $arg:ident: $type:ty)*) $(-> $result:ty)?;)*) => {
        /// The methods of [`Applier`] whose signatures do not depend on the state machine.
        pub trait ErasedApplier: Any + Send + Sync {
            $(
                #[doc = concat!("See [`Applier::", stringify!($name), "`].")]
                fn $name(self: $self $(, $arg: $type)*) $(-> $result)?;
            )*

            /// See [`restore_snapshot`](crate::restore_snapshot).
            fn restore_snapshot(
                &mut self,
                store: &dyn SnapshotStore,
                position: Position,
                node: NodeId,
            ) -> Result<(), MachineError> {
                let source = store.open(position).map_err(MachineError::new)?;
                self.restore_opened(&*source, position, node)
            }

            /// Like `restore_snapshot`, for a driver that opens the snapshot itself.
            fn restore_opened(
                &mut self,
                source: &dyn SnapshotSource,
                position: Position,
                node: NodeId,
            ) -> Result<(), MachineError>;
        }

        impl<M: Snapshots> ErasedApplier for Applier<M> {
            $(fn $name(self: $self $(, $arg: $type)*) $(-> $result)? {
                self.$name($($arg),*)
            })*

            fn restore_opened(
                &mut self,
                source: &dyn SnapshotSource,
                position: Position,
                node: NodeId,
            ) -> Result<(), MachineError> {
                restore_opened(self, source, position, node)
            }
        }
    };
}

erased_applier! {
    fn applied(self: &Self) -> Index;
    fn sessions(self: &Self) -> &Sessions;
    fn sessions_at(self: &Self) -> Index;
    fn unexecuted(self: &Self) -> &[Index];
    fn emitted(self: &Self) -> &[(Index, Emitted)];
    fn take_answers(self: &mut Self) -> Vec<Answer>;
    fn timer(self: &Self) -> Result<Option<(LogTime, Bytes)>, MachineError>;
    fn changed_results(self: &Self, reported: &mut Option<ResultsKey>) -> Option<MachineResults>;
    fn quota_usage(self: &Self) -> u64;
    fn requires_login(self: &Self) -> bool;
    fn capture_prefix(
        self: &Self,
        guard: &dyn Fn(SnapshotWriter) -> SnapshotWriter
    ) -> Result<Bytes, MachineError>;
    fn capture(self: &Self) -> Result<Bytes, MachineError>;
    fn view(self: &Self, upto: Index) -> Result<SnapshotWriter, MachineError>;
    fn view_for(self: &Self, meta: &SnapshotMeta) -> Result<SnapshotWriter, MachineError>;
    fn digest(self: &Self, index: Index) -> Result<Option<StateDigest>, MachineError>;
    fn start_digest(
        self: &Self,
        index: Index,
        max_pause: Option<std::time::Duration>
    ) -> Result<StartedDigest, MachineError>;
    fn on_corruption(self: &mut Self, report: Box<dyn FnOnce(MachineError) + Send>);
    fn checkpoint(self: &mut Self, mark: Checkpoint) -> Result<(), MachineError>;
    fn restore(self: &mut Self, content: &[u8], mark: Checkpoint) -> Result<(), MachineError>;
    fn close(self: &mut Self, index: Index, reason: String);
}
