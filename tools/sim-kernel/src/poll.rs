//! Edge-triggered `epoll`. An object is reported once after each change, and is registered with at
//! most one instance.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::{EpollId, Handle, ThreadId};

#[derive(Debug, Default)]
struct Epoll {
    changed: BTreeSet<Handle>,
    waiter: Option<ThreadId>,
}

#[derive(Clone, Copy, Debug)]
struct Registration {
    epoll: EpollId,
    token: u64,
}

/// An object that has changed, and the token that it was registered with.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change {
    pub(crate) handle: Handle,
    pub(crate) token: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Poller {
    instances: Vec<Epoll>,
    registrations: BTreeMap<Handle, Registration>,
    events: usize,
}

impl Poller {
    pub(crate) fn create(&mut self) -> Handle {
        self.instances.push(Epoll::default());
        Handle::Epoll(EpollId(self.instances.len() - 1))
    }

    pub(crate) const fn create_event(&mut self) -> Handle {
        self.events += 1;
        Handle::Event(self.events)
    }

    pub(crate) fn register(&mut self, epoll: EpollId, handle: Handle, token: u64) {
        self.registrations.insert(handle, Registration { epoll, token });
    }

    pub(crate) fn deregister(&mut self, handle: Handle) {
        if let Some(registration) = self.registrations.remove(&handle) {
            self.instances[registration.epoll.0].changed.remove(&handle);
        }
    }

    /// Records a change, and returns the thread that waits for it.
    pub(crate) fn signal(&mut self, handle: Handle) -> Option<ThreadId> {
        let epoll = &mut self.instances[self.registrations.get(&handle)?.epoll.0];
        epoll.changed.insert(handle);
        epoll.waiter
    }

    pub(crate) fn set_waiter(&mut self, epoll: EpollId, waiter: Option<ThreadId>) {
        self.instances[epoll.0].waiter = waiter;
    }

    pub(crate) fn take_change(&mut self, epoll: EpollId) -> Option<Change> {
        let handle = self.instances[epoll.0].changed.pop_first()?;
        Some(Change { handle, token: self.registrations[&handle].token })
    }
}
