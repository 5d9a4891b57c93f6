//! What happens to boards from outside: power, sleep, orders.

use cluster_proto::ids::{BoardId, BoardSet, Epoch, GuestId, Incarnation};
use cluster_proto::manifest::Mac;
use cluster_proto::node::{FrameKey, Local, Recovered, Setup};
use cluster_proto::package::PackageOutline;
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{
    Board, Capacity, Membership, NewGuest, Operation, Reason, RequestId, SetChange, Volume,
    VolumeKind,
};

use super::{ClusterSpec, Packed, ScheduledEvent, World};
use crate::machine::{BOARDS, GUESTS, VOLUMES};
use crate::violation::Violation;

/// The cluster's tag and key.
pub(super) const CLUSTER: u32 = 7;
pub(super) const KEY: [u8; 32] = [3; 32];
/// The key with that number.
fn key(number: u8) -> FrameKey {
    FrameKey {
        key: KEY.map(|byte| byte + number),
        cluster: CLUSTER + u32::from(number),
    }
}

/// The operator's number in orders to reform, so that their answers are known apart.
pub(super) const REFORMER: u64 = 2;

impl World {
    fn first_cluster_state(
        cast: &ClusterSpec,
        non_voters: BoardSet,
        state: &mut ClusterState<BOARDS, GUESTS, VOLUMES>,
    ) {
        let mut membership = Membership::NONE;
        for at in 0..cast.boards {
            let witness = cast.witness && at + 1 == cast.boards;
            let votes = !(cast.seatless && at + 1 == cast.boards || non_voters.has(BoardId(at)));
            state.boards[usize::from(at)] = Some(Board::new(
                format!("board{at}").as_str().try_into().unwrap_or_default(),
                votes,
                witness,
            ));
            if votes {
                membership.add(BoardId(at));
            }
        }
        state.membership = membership;
        for at in 0..cast.guests {
            let mut guest = Self::new_guest(at);
            if at == 3 {
                guest.definition.volumes.extend([Volume {
                    size_mib: 64,
                    ..test_kit::volume("data", VolumeKind::Local, 0)
                }]);
            }
            let made = state.create_guest(&guest);
            assert!(made.is_ok(), "the manifest's guests fit");
        }
    }

    /// A guest's description: later ones matter more, and the first two stay apart.
    #[must_use]
    pub fn new_guest(at: u8) -> NewGuest {
        let name = format!("guest{at}").as_str().try_into().unwrap_or_default();
        let mut guest = NewGuest::new(name, 300 + 100 * u32::from(at % 3));
        (guest.settings.priority, guest.settings.apart) = (at, u8::from(at < 2));
        let mac = Mac::new([2, 0, 0, 0, 0, at]).expect("a station's address");
        guest.definition.nics.extend([mac.into()]);
        guest.definition.kernel = [at; 32];
        guest.definition.command_line = "console=ttyAMA0".try_into().unwrap_or_default();
        guest
    }

    /// The cast as the package of `board` describes it.
    fn packed_cast(&self, board: usize) -> ClusterSpec {
        let Packed { boards, guests, .. } = self.packed[board];
        ClusterSpec {
            boards,
            guests,
            seatless: self.cast.seatless || self.has_odd_voters && boards.is_multiple_of(2),
            ..self.cast.clone()
        }
    }

    /// Replaces a board's package while it runs.
    pub fn install(&mut self, board: usize, package: Packed) {
        self.packed[board] = package;
        let mut initial = Box::new(ClusterState::new());
        Self::first_cluster_state(&self.packed_cast(board), self.non_voters, &mut initial);
        let outline = PackageOutline::of(&initial, package.edition);
        self.machines[board].node.adopt_package(&outline);
    }

    /// Restarts a board from a package that is not confirmed yet.
    pub fn boot_on_trial(&mut self, board: usize, package: Packed) {
        self.crash(board);
        self.packed[board] = package;
        self.boot(board);
        self.machines[board].node.confirm_package(false);
    }

    /// Starts a board that is off with its disk in other hardware.
    pub fn boot_on_other_hardware(&mut self, board: usize) {
        self.boot(board);
        let node = &mut self.machines[board].node;
        let storage_id = node.storage_id();
        node.disown_journal();
        if node.storage_id() != storage_id {
            self.oracle.forgot(storage_id);
        }
    }

    /// Gives a board power.
    pub fn boot(&mut self, board: usize) {
        if self.machines[board].on {
            return;
        }
        let (setup, cast) = (self.setup(board), self.packed_cast(board));
        let machine = &mut self.machines[board];
        machine.on = true;
        machine.life += 1;
        machine.paused_until = 0;
        machine.wake_at = self.now;
        machine.copies = [None; GUESTS];
        machine.arrived = [None; GUESTS];
        machine.standbys = [None; GUESTS];
        machine.awaited = [None; GUESTS];
        if machine.life > 1 {
            // A counter starts anew at every boot.
            machine.clock.base = self
                .dice
                .between(1, 1 << 30)
                .wrapping_sub(self.now)
                .wrapping_add(1 << 41);
        }
        let local = machine.clock.local(self.now);
        let memory = machine.node.storage_id();
        let first = |state: &mut ClusterState<BOARDS, GUESTS, VOLUMES>| {
            Self::first_cluster_state(&cast, self.non_voters, state);
            state.fault = self.cluster_state_fault;
        };
        machine.node.boot(&setup, local, first);
        if let Some(disk) = &mut machine.disk {
            let records = disk.find();
            match machine
                .node
                .replay_journal(records.iter().map(Vec::as_slice))
            {
                Ok(Recovered::Remembered) => self.stats.see("recalled"),
                // It may have been let in, and died before its disk had anything of it.
                Ok(Recovered::Nothing) => {
                    self.oracle.forgot(memory);
                    machine.node.boot(&setup, local, first);
                }
                Err(_) => {
                    self.stats.see("journal_refused");
                    disk.records.clear();
                    self.oracle.forgot(memory);
                    machine.node.boot(&setup, local, first);
                }
            }
        }
        let life = machine.life;
        self.oracle.booted(board, &self.machines);
        self.schedule(self.now, ScheduledEvent::Wake { board, life });
    }

    fn setup(&mut self, board: usize) -> Setup {
        self.longest_pace = self.longest_pace.max(self.packed[board].pace);
        let incarnation = Incarnation(self.dice.roll().max(1));
        let seed = self.dice.roll();
        self.setup_of(board, incarnation, seed)
    }

    pub(super) fn setup_of(&self, board: usize, incarnation: Incarnation, seed: u64) -> Setup {
        let witness = self.machines[board].witness;
        Setup {
            former_key: self.packed[board].key.checked_sub(1).map(key),
            capacity: Capacity {
                memory_mib: if witness { 0 } else { 1_024 },
                cores: 4,
                class: self.cast.class(board),
            },
            edition: self.packed[board].edition,
            is_random: self.nameless != Some(board),
            journal: self.machines[board].disk.is_some(),
            pace: self.packed[board].pace,
            former_pace: self.longest_pace,
            drift_ppm: self.cast.drift_ppm,
            mutation: self.cast.mutation,
            ..Setup::new(
                BoardId(board as u8),
                key(self.packed[board].key),
                (incarnation, seed),
            )
        }
    }

    /// Takes a board's power away: its memory is gone, its disk stays, torn where it was being written.
    pub fn crash(&mut self, board: usize) {
        let machine = &mut self.machines[board];
        if !machine.on {
            return;
        }
        machine.on = false;
        machine.copies = [None; GUESTS];
        machine.arrived = [None; GUESTS];
        machine.standbys = [None; GUESTS];
        machine.awaited = [None; GUESTS];
        self.cut_disk(board);
        let remembered = self.remembered(board);
        let memory = self.machines[board].node.storage_id();
        self.oracle.died(board, memory, remembered.as_deref());
    }

    /// Stops a board for a while; its clock goes on.
    pub fn pause(&mut self, board: usize, span: u64) {
        let until = self.now + span;
        let machine = &mut self.machines[board];
        if machine.on {
            machine.paused_until = machine.paused_until.max(until);
        }
    }

    /// Lets a stopped board go on.
    pub fn wake(&mut self, board: usize) {
        let machine = &mut self.machines[board];
        if machine.paused_until > self.now {
            machine.paused_until = self.now;
            machine.wake_at = self.now;
            let life = machine.life;
            self.schedule(self.now, ScheduledEvent::Wake { board, life });
        }
    }

    /// Gives a board an operator's order.
    pub fn order(&mut self, board: usize, operation: Operation) -> Result<(), Violation> {
        self.request += 1;
        let id = RequestId {
            operator: 1,
            request: self.request,
        };
        if self.machines[board].on && self.machines[board].paused_until <= self.now {
            self.enter(board, |node, now, tray| {
                node.command(now, id, operation, tray)
            })?;
        }
        Ok(())
    }

    /// Has a guest's owner, which is awake, ask for another in-sync set.
    pub(crate) fn request_in_sync_set(
        &mut self,
        board: usize,
        copy: (GuestId, Epoch),
        change: SetChange,
    ) -> Result<(), Violation> {
        self.enter(board, |node, now, tray| {
            node.request_in_sync_set(now, copy, change, tray)
        })
    }

    /// Orders a reform around a board. What the operator vouches for is true: it names who is off and has no memory on
    /// a disk.
    pub fn reform(&mut self, board: usize) -> Result<(), Violation> {
        if !self.machines[board].on || self.machines[board].paused_until > self.now {
            return Ok(());
        }
        // What is lost comes back here, and may not reach the others. If the board that goes on is no voter by their
        // packages, they would found another cluster.
        if self.cast.seatless && board + 1 == self.machines.len() {
            return Ok(());
        }
        let mut lost = BoardSet(0);
        for (at, machine) in self.machines.iter().enumerate() {
            let kept = machine
                .disk
                .as_ref()
                .is_some_and(|disk| !disk.records.is_empty());
            lost.set(BoardId(at as u8), !machine.on && !kept);
        }
        self.order_reform(board, lost)
    }

    /// Orders a reform around a board that is on, and names nobody as lost.
    pub fn reform_with_all(&mut self, board: usize) -> Result<(), Violation> {
        self.order_reform(board, BoardSet(0))
    }

    fn order_reform(&mut self, board: usize, lost: BoardSet) -> Result<(), Violation> {
        self.request += 1;
        let id = RequestId {
            operator: REFORMER,
            request: self.request,
        };
        self.stats.see("reform_ordered");
        self.enter(board, |node, now, tray| node.reform(now, id, lost, tray))
    }

    /// Takes a board out of service for good, as an operator does before he names it lost: power off, disk wiped.
    pub fn retire(&mut self, board: usize) {
        self.crash(board);
        // The disk may have had a former memory than the board at its end.
        let remembered = self.remembered(board);
        let remembered = remembered.map(|node| node.storage_id());
        let machine = &mut self.machines[board];
        if let Some(disk) = &mut machine.disk {
            disk.records.clear();
            disk.begun = None;
        }
        if let Some(memory) = remembered {
            self.oracle.forgot(memory);
        }
    }

    /// A guest misses the press, has no button, cannot hear it, or powers off.
    pub(super) fn press_button(&mut self, board: usize, guest: GuestId, epoch: Epoch) {
        let event = match self.dice.below(8) {
            0 | 1 => return,
            2 => Local::NoButton { guest, epoch },
            3 => Local::PressUnheard {
                guest,
                epoch,
                is_dead: self.dice.below(2) == 0,
            },
            _ => {
                if self.machines[board].copies[guest.at()]
                    .take_if(|it| it.epoch == epoch)
                    .is_none()
                {
                    return;
                }
                self.stats.see("guest_shut_down");
                Local::Gone {
                    guest,
                    epoch,
                    reason: Reason::PoweredOff,
                }
            }
        };
        let life = self.machines[board].life;
        self.schedule(self.now, ScheduledEvent::Local { board, life, event });
    }

    /// Ends a running copy from inside.
    pub fn crash_guest(&mut self, guest: usize) -> Result<(), Violation> {
        let place = (0..self.machines.len())
            .find(|&board| self.machines[board].on && self.machines[board].copies[guest].is_some());
        let Some(board) = place else { return Ok(()) };
        let Some(copy) = self.machines[board].copies[guest].take() else {
            return Ok(());
        };
        self.stats.see("guest_crashed");
        let event = Local::Gone {
            guest: GuestId(guest as u16),
            epoch: copy.epoch,
            reason: Reason::Crashed,
        };
        let life = self.machines[board].life;
        self.schedule(self.now, ScheduledEvent::Local { board, life, event });
        Ok(())
    }
}
