//! Erases the types of a workload and its state machine, so that the simulated world is compiled
//! once in this crate and not once per workload in each test.

use std::any::Any;

use bytes::Bytes;
use skiff_replica::{
    Applier, Apply, ApplyError, Encoded, ErasedApplier, Index, MachineError, Malformed, Opened,
    Settings, Snapshots, Token,
    core::{Config, Secret},
};

use crate::{
    machine::{SimMachine, Store},
    workload::{Operation, Workload},
};

/// The methods of [`Workload`], for any state machine.
pub(crate) trait AnyWorkload {
    /// Opens a state machine, which is durable by itself if it has a `store`.
    fn open(&self, store: Option<Store>) -> Result<Box<dyn AnyApplier>, MachineError>;
    fn settings(&self, core: Config, nonce: u64, instance_seed: u128, secret: Secret) -> Settings;
    fn command(&self, seed: u64) -> Bytes;
    fn read(&self, seed: u64, applier: &dyn AnyApplier) -> Bytes;
    fn check_history(&self, history: &[Operation]) -> Result<(), String>;
    fn is_canonical(&self) -> bool;
    fn describe(&self, bytes: &Bytes) -> String;
    fn runs_lab(&self) -> bool;
}

impl<W: Workload> AnyWorkload for W {
    fn open(&self, store: Option<Store>) -> Result<Box<dyn AnyApplier>, MachineError> {
        Ok(Box::new(Applier::new(SimMachine::open(self.machine(), store)?)))
    }

    fn settings(&self, core: Config, nonce: u64, instance_seed: u128, secret: Secret) -> Settings {
        Settings::new::<W::Machine>(core, nonce, instance_seed, secret)
    }

    fn command(&self, seed: u64) -> Bytes {
        Workload::command(self, seed)
    }

    fn read(&self, seed: u64, applier: &dyn AnyApplier) -> Bytes {
        let applier = (applier as &dyn Any).downcast_ref::<Applier<SimMachine<W::Machine>>>();
        let applier = applier.expect("one workload opens all state machines of a run");
        Workload::read(self, seed, applier.machine().machine())
    }

    fn check_history(&self, history: &[Operation]) -> Result<(), String> {
        Workload::judge(self, history)
    }

    fn is_canonical(&self) -> bool {
        Workload::is_canonical(self)
    }

    fn describe(&self, bytes: &Bytes) -> String {
        Workload::describe(self, bytes)
    }

    fn runs_lab(&self) -> bool {
        Workload::runs_lab(self)
    }
}

/// Encoded responses, with the requests that they answer.
type Responses = Vec<(Token, Result<Bytes, Malformed>)>;

/// The methods of [`Applier`] and [`SimMachine`], for any state machine.
pub(crate) trait AnyApplier: ErasedApplier {
    fn apply(&mut self, apply: &Apply, responses: &mut Responses) -> Result<Index, ApplyError>;
    fn opened_at(&self) -> Opened;
    fn diverge(&self) -> bool;
    fn is_diverging(&self) -> bool;
    fn diverged_at(&self) -> Option<Index>;
}

impl<M: Snapshots> AnyApplier for Applier<SimMachine<M>> {
    fn apply(&mut self, apply: &Apply, responses: &mut Responses) -> Result<Index, ApplyError> {
        let mut typed = Vec::new();
        let index = self.apply(apply, &mut typed)?;
        responses.extend(typed.iter().map(|(token, response)| (*token, response.encode())));
        Ok(index)
    }

    fn opened_at(&self) -> Opened {
        self.machine().opened_at()
    }

    fn diverge(&self) -> bool {
        self.machine().diverge()
    }

    fn is_diverging(&self) -> bool {
        self.machine().is_diverging()
    }

    fn diverged_at(&self) -> Option<Index> {
        self.machine().diverged_at()
    }
}
