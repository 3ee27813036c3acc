//! Injects and heals faults of single endpoints.
//!
//! Faults may overlap, so each step first looks at the other active faults. Most steps hold the
//! lock on these until the cluster has changed. Stopping a host may take seconds, and releases it.

use super::Nemesis;
use super::active::ActiveFaults;
use crate::cluster::{Endpoint, ResolvedFault, Unsupported};
use crate::spec::scenario::Action;

impl Nemesis {
    /// Injects faults of single endpoints, and records their effect on nodes and links.
    pub async fn inject_all(&self, index: usize, faults: &[ResolvedFault]) {
        self.signal_together(faults).await;
        for fault in faults {
            self.inject(index, fault.clone()).await;
        }
        self.note_links().await;
    }

    /// Injects a fault of one endpoint, as part of the scenario's fault of that index.
    pub async fn inject(&self, index: usize, fault: ResolvedFault) {
        let mut active = self.active.lock().await;
        match fault {
            ResolvedFault::Stop(process) => {
                active.killed.insert(process);
                active.stopping.insert(process);
                self.note_links_of(&mut active);
                drop(active); // It may take seconds, and until then the process still works.
                self.apply(&fault).await;

                active = self.active.lock().await;
                active.stopping.remove(&process);
                if !active.killed.contains(&process) {
                    return; // The end of another fault has already started it again.
                }
            }
            ResolvedFault::Pause(process) if active.is_paused(process) => {}
            // A process that is down can be paused only after its restart.
            ResolvedFault::Pause(process) if self.is_dead(process, &active) => {}
            _ => {
                active.killed.extend(fault.takes_down());
                self.apply(&fault).await;
            }
        }

        active.add(index, fault);
    }

    /// Whether a process is known not to run. A node that nothing but a failed disk keeps down may
    /// still serve requests, unless the system promises to stop then.
    pub(super) fn is_dead(&self, process: Endpoint, active: &ActiveFaults) -> bool {
        let must_stop = self.stops_on_error(process);
        active.is_down(process) && (must_stop || active.killed.contains(&process))
    }

    /// Starts a host, and pauses it at once if another fault still requires that.
    pub(super) async fn start(&self, host: Endpoint, active: &mut ActiveFaults) {
        active.killed.remove(&host);
        active.expect_answer(host);
        self.apply_changes(host);
        self.undo(&ResolvedFault::Kill(host)).await;
        if active.is_paused(host) {
            self.apply(&ResolvedFault::Pause(host)).await;
        }
    }

    /// Heals faults that were injected under this index.
    pub async fn heal_all(&self, index: usize, faults: &[ResolvedFault]) {
        for fault in faults {
            self.heal(index, fault).await;
        }
    }

    /// Heals a fault of one endpoint, as far as no other active fault has the same effect.
    async fn heal(&self, index: usize, fault: &ResolvedFault) {
        let mut active = self.active.lock().await;
        if !active.remove(index, fault) {
            return;
        }

        match fault.takes_down() {
            Some(process) if active.is_down(process) => {} // Another fault keeps it down.
            Some(process) => {
                active.expect_answer(process);
                self.note_links_of(&mut active);
                if let ResolvedFault::Stop(_) = fault {
                    self.apply(&ResolvedFault::Kill(process)).await; // It may not have stopped yet.
                }
                self.start(process, &mut active).await;
            }
            None => self.revert(fault, &mut active).await,
        }
    }

    /// Ends a fault that took no process down. If one like it is still active, its values apply.
    async fn revert(&self, fault: &ResolvedFault, active: &mut ActiveFaults) {
        let has_nothing_to_undo = match fault {
            // Another fault keeps the process down or paused.
            &ResolvedFault::Pause(process) => {
                self.is_dead(process, active) || active.is_paused(process)
            }
            // Such an action ends by itself.
            ResolvedFault::Action(action) => !action.rule.has_end(),
            _ => false,
        };
        if has_nothing_to_undo {
            return;
        }

        if let Some(mut other) = active.last_like(fault) {
            if let ResolvedFault::Machine(_, fault) = &mut other {
                *fault = fault.resumed();
            }
            self.apply(&other).await;
        } else {
            self.note_links_of(active);
            self.undo(fault).await;
        }
    }

    /// Marks an action as active or finished, without calling the cluster.
    pub async fn set_active(&self, index: usize, action: &Action<Endpoint>, is_active: bool) {
        let fault = ResolvedFault::Action(action.clone());
        let mut active = self.active.lock().await;

        if is_active {
            active.add(index, fault);
        } else {
            active.remove(index, &fault);
        }
        self.note_links_of(&mut active);
    }

    /// Kills processes, and starts those that no other fault keeps down.
    pub(super) async fn restart(&self, processes: Vec<Endpoint>) {
        let kills: Vec<_> = processes.iter().copied().map(ResolvedFault::Kill).collect();
        self.signal_together(&kills).await;

        for process in processes {
            let mut active = self.active.lock().await;
            active.killed.insert(process);
            self.apply(&ResolvedFault::Kill(process)).await;
            if !active.is_down(process) {
                self.start(process, &mut active).await;
            }
        }
        self.note_links().await;
    }

    /// Lets a fault of several processes hit all of them at the same moment.
    async fn signal_together(&self, faults: &[ResolvedFault]) {
        if faults.len() < 2 {
            return;
        }

        let active = self.active.lock().await;
        let needs_signal = |fault: &&ResolvedFault| match **fault {
            // The clients are not processes of the cluster.
            ResolvedFault::Kill(Endpoint::Clients) | ResolvedFault::Pause(Endpoint::Clients) => {
                false
            }
            ResolvedFault::Pause(process) => {
                !active.is_paused(process) && !self.is_dead(process, &active)
            }
            _ => fault.takes_down().is_some(),
        };
        let faults: Vec<_> = faults.iter().filter(needs_signal).cloned().collect();
        self.cluster.signal_together(&faults).await;
    }

    /// Passes the start of a fault on, to the clients or to the cluster.
    pub(super) async fn apply(&self, fault: &ResolvedFault) {
        if !self.clients.change(fault, true) {
            self.note_refusal(fault, self.cluster.inject(fault).await);
        }
    }

    /// Passes the end of a fault on, to the clients or to the cluster.
    async fn undo(&self, fault: &ResolvedFault) {
        if !self.clients.change(fault, false) {
            self.note_refusal(fault, self.cluster.heal(fault).await);
        }
    }

    fn note_refusal(&self, fault: &ResolvedFault, result: Result<(), Unsupported>) {
        if let Err(error) = result {
            self.findings.refuse(format!("{fault}: {error}"));
        }
    }
}
