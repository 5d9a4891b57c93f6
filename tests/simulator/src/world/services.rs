//! What stands in for a board's data plane and its clients: the results of health checks, connections and load.

use cluster_proto::balance::GroupScaling;
use cluster_proto::ids::{BoardId, GroupId, GuestId, GuestSet, ServiceId};
use cluster_proto::service::balancing::BackendReport;
use cluster_proto::service::load::{BoardLoad, GuestLoad, PERIOD, STALE};

use super::{ScheduledEvent, World};
use crate::machine::{BOARDS, GUESTS, effective};
use crate::violation::Violation;

/// How often a board reports on its back ends, in microseconds.
const POLL_PERIOD: u64 = 100_000;
/// How long a guest saturates its vCPU before it serves, in microseconds.
const BOOT_TIME: u64 = 4_000_000;
/// The load of a saturated vCPU, in thousandths of a core.
const SATURATED: u64 = 990;
/// By how much a load sample may be off, in percent.
const NOISE_PERCENT: u64 = 8;

/// How guests and their clients behave.
#[derive(Clone, Copy, Debug, Default)]
pub struct Workload {
    /// What clients ask of each group, in thousandths of a core.
    pub demand: u64,
    /// The slots whose guests fail their health checks.
    pub failing: GuestSet,
    /// Whether clients keep their connections open for ever.
    pub lingers: bool,
}

/// What one incarnation of a board knows of load.
struct LoadView {
    life: u64,
    sample_at: u64,
    /// Each board's latest load, and when it arrived.
    heard: [Option<(u64, BoardLoad)>; BOARDS],
    scaling: GroupScaling,
}

impl Default for LoadView {
    fn default() -> Self {
        Self {
            life: 0,
            sample_at: 0,
            heard: Default::default(),
            scaling: GroupScaling::NEW,
        }
    }
}

/// The data planes of all boards.
#[derive(Default)]
pub(super) struct DataPlanes {
    workload: Option<Workload>,
    /// When each guest last started from its images.
    pub(super) started_at: [u64; GUESTS],
    views: [LoadView; BOARDS],
}

impl World {
    /// The present workload; `None` in a run without services, which polls no data plane.
    #[must_use]
    pub fn workload(&self) -> Option<Workload> {
        self.data_planes.workload
    }

    /// Changes the workload. The first call starts the data planes.
    pub fn set_workload(&mut self, workload: Workload) {
        match self.data_planes.workload.replace(workload) {
            None => self.schedule(self.now, ScheduledEvent::DataPlanes),
            Some(old) if old.demand != workload.demand => {
                self.oracle.groups.demand_changed(self.now)
            }
            Some(_) => {}
        }
    }

    pub(super) fn poll_data_planes(&mut self) -> Result<(), Violation> {
        self.schedule(self.now + POLL_PERIOD, ScheduledEvent::DataPlanes);
        let workload = self.workload().unwrap_or_default();
        for board in 0..self.machines.len() {
            if self.machines[board].on && self.paused(board).is_none() {
                self.report_backends(board, workload)?;
                self.sample_load(board, workload)?;
            }
        }
        Ok(())
    }

    fn running_on(&self, board: usize) -> GuestSet {
        let slots = (0..GUESTS as u16).map(GuestId);
        slots
            .filter(|it| effective(&self.machines[board], it.at(), self.now).is_some())
            .collect()
    }

    fn has_booted(&self, guest: GuestId) -> bool {
        self.now >= self.data_planes.started_at[guest.at()] + BOOT_TIME
    }

    fn report_backends(&mut self, board: usize, workload: Workload) -> Result<(), Violation> {
        let running = self.running_on(board);
        for id in ServiceId::all() {
            let state = self.machines[board].node.cluster_state();
            let Some(service) = state.service(id) else {
                continue;
            };
            for guest in (running & (state.backends(id) | service.draining)).iter() {
                let report = BackendReport {
                    verdict: self
                        .has_booted(guest)
                        .then_some(!workload.failing.has(guest)),
                    connections: workload.lingers.into(),
                    ..BackendReport::default()
                };
                self.enter(board, |node, now, tray| {
                    node.report_backend(now, id, guest, &report, tray)
                })?;
            }
        }
        Ok(())
    }

    fn sample_load(&mut self, board: usize, workload: Workload) -> Result<(), Violation> {
        let (now, life) = (self.now, self.machines[board].life);
        let view = &mut self.data_planes.views[board];
        if view.life != life {
            *view = LoadView {
                life,
                sample_at: now + self.dice.below(PERIOD.0),
                ..LoadView::default()
            };
        }
        if now < view.sample_at {
            return Ok(());
        }
        view.sample_at = now + PERIOD.0;
        let load = self.measure_load(board, workload);
        for (to, view) in self.data_planes.views.iter_mut().enumerate() {
            if to == board || !(self.cut[board][to] || self.dice.chance(self.weather.loss)) {
                view.heard[board] = Some((now, load.clone()));
            }
        }
        let (view, machine) = (&mut self.data_planes.views[board], &self.machines[board]);
        let recent = |from: BoardId| {
            let (at, load) = view.heard[from.at()].as_ref()?;
            (now - at < STALE.0).then_some(load)
        };
        let Some(resize) = view.scaling.observe(
            machine.clock.local(now),
            machine.node.cluster_state(),
            recent,
        ) else {
            return Ok(());
        };
        self.enter(board, |node, now, tray| {
            node.tick(now, tray);
            node.propose_balancing(resize, tray);
        })
    }

    /// The members of a group that serve share its demand evenly.
    fn measure_load(&mut self, board: usize, workload: Workload) -> BoardLoad {
        let state = self.machines[board].node.cluster_state();
        let booted = GuestSet::from_bits((1 << GUESTS) - 1).filter(|it| self.has_booted(it));
        let serving = |group: GroupId| state.ready_members(group) & booted;
        let guests = self.running_on(board).iter().map(|guest| {
            let share = match state.group_of(guest).map(serving) {
                _ if !booted.has(guest) => SATURATED,
                Some(serving) if serving.has(guest) => workload.demand / serving.len() as u64,
                _ => 0,
            };
            let percent = self.dice.between(100 - NOISE_PERCENT, 100 + NOISE_PERCENT);
            let total = (share * percent / 100).min(SATURATED);
            let waited = self.dice.between(0, total);
            GuestLoad {
                guest,
                used: (total - waited) as u16,
                waited: waited as u16,
            }
        });
        BoardLoad {
            cores: 4,
            used: 0,
            memory_free_mib: 0,
            guests: guests.collect(),
        }
    }
}
