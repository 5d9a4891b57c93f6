//! A board of this world: the kernel's replica group on a simulated disk, and an agent that starts and stops the guest.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamKey, StreamSecret, peek};
use cluster_proto::encryption::Keyring;
use cluster_proto::ids::{BoardId, Epoch, Era, Incarnation, Micros};
use cluster_proto::replication::fault::Fault;
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{ReplicaMetadata, SECTOR};
use cluster_proto::state::types::{Phase, Reason};
use el2_hyp::addr::Pa;
use el2_hyp::device::virtio::block::disk::{DmaSegment, Tag};
use el2_hyp::gate::{Cleared, Gate};
use kernel::replication::{
    ClusterView, GroupEvent, GroupHost, GuestRequest, LocalBoard, PoolStore, ReplicaGroup,
    RequestId, RequestKind, Store as _,
};

use super::disk::{GARBAGE, fill, number};
use super::fixture::{Agreed, GUEST, NAMES};
use super::pool_disk::PoolDisk;
use crate::dice::Dice;

/// Derived once, since each new cluster state needs it.
static SECRET: LazyLock<StreamSecret> = LazyLock::new(|| StreamSecret::new(&[7; 32], 9));
/// These streams are in the clear.
static NO_SESSIONS: Keyring = Keyring::new();

type Group = ReplicaGroup<PoolStore<PoolDisk>>;

/// Frames, each with the board that it is for.
pub type Frames = Vec<(BoardId, Vec<u8>)>;

/// The guest on one board in one epoch.
#[derive(Clone, Copy)]
pub struct Instance {
    /// That epoch.
    pub epoch: Epoch,
    /// It has looked at its volumes, and uses them.
    pub has_started: bool,
    /// Why it is stopping, if it is.
    pub stop_reason: Option<Reason>,
}

/// A request of the guest that has ended.
pub struct Completion {
    /// The guest's name for it.
    pub token: u32,
    /// Whether it succeeded.
    pub succeeded: bool,
    /// The buffer of a read.
    pub data: Option<Vec<u8>>,
}

impl Completion {
    /// The number in each sector that was read.
    pub fn numbers(&self) -> Vec<Option<u64>> {
        self.data
            .iter()
            .flat_map(|it| it.chunks(SECTOR))
            .map(|it| Some(number(it)))
            .collect()
    }
}

/// What a poll leads to.
#[derive(Default)]
pub struct PollOutput {
    /// What the board sends.
    pub frames: Frames,
    /// What its group reports.
    pub events: Vec<GroupEvent>,
    /// What the guest is told.
    pub completions: Vec<Completion>,
    /// The guest's instance of this epoch has ended.
    pub ended: Option<(Epoch, Reason)>,
}

/// The group's surroundings. The address of a guest's buffer is its request's token, which a write is filled with.
struct Host {
    dice: Dice,
    streams: u32,
    is_guest_gone: bool,
    read_buffers: BTreeMap<u64, Vec<u8>>,
    output: PollOutput,
}

impl GroupHost for Host {
    fn can_reach(&self, _: BoardId) -> bool {
        true
    }

    fn send(&mut self, to: BoardId, key: &StreamKey, body: &Body<'_>) {
        let mut frame = [0; MAX_FRAME];
        let length = key.write(body, &mut frame);
        self.output.frames.push((to, frame[..length].to_vec()));
    }

    fn next_stream_number(&mut self) -> u32 {
        self.streams += 1;
        self.streams
    }

    fn random(&mut self) -> u32 {
        self.dice.roll() as u32
    }

    fn report(&mut self, event: GroupEvent) {
        self.output.events.push(event);
    }

    fn is_guest_gone(&self) -> bool {
        self.is_guest_gone
    }

    fn clearance_for(&self, checkpoint: u64) -> Option<Cleared> {
        Gate::shut().clearance_for(checkpoint)
    }

    fn copy_from_guest(&self, buffers: &[DmaSegment], offset: usize, to: &mut [u8]) {
        match self.read_buffers.get(&buffers[0].address.0) {
            Some(buffer) => to.copy_from_slice(&buffer[offset..][..to.len()]),
            None => fill(to, buffers[0].address.0),
        }
    }

    fn copy_to_guest(&mut self, buffers: &[DmaSegment], offset: usize, bytes: &[u8]) {
        let buffer = self
            .read_buffers
            .get_mut(&buffers[0].address.0)
            .expect("only a read in flight gets data");
        buffer[offset..][..bytes.len()].copy_from_slice(bytes);
    }

    fn complete(
        &mut self,
        RequestId {
            tag: Tag(token), ..
        }: RequestId,
        succeeded: bool,
    ) {
        let data = self.read_buffers.remove(&token.into());
        self.output.completions.push(Completion {
            token,
            succeeded,
            data,
        });
    }
}

/// A board that has a replica, or can get one.
pub struct Node {
    /// Which board it is.
    pub id: BoardId,
    /// Its present boot.
    pub incarnation: Incarnation,
    /// It has power.
    pub is_up: bool,
    /// It has lost its lease, so its guest has no effects any more.
    pub is_frozen: bool,
    /// The index of the newest cluster state that it knows.
    pub sees: usize,
    /// The guest, while it is here.
    pub instance: Option<Instance>,
    /// When something happens here next.
    pub due: Micros,
    /// `None` only between [`take_disk`](Self::take_disk) and [`insert_disk`](Self::insert_disk).
    group: Option<Box<Group>>,
    /// As on a board, the group is polled only at its deadline or after an input.
    group_due: Micros,
    /// The index of the cluster state that the group knows; `None` while it has no view.
    reconciled: Option<usize>,
    last_epoch: Epoch,
    host: Host,
    fault: Fault,
}

impl Node {
    /// One that has just been switched on for the first time.
    pub fn new(id: BoardId, disk: PoolDisk, seed: u64, fault: Fault) -> Self {
        let mut node = Self {
            id,
            incarnation: Incarnation(seed | 1),
            is_up: true,
            is_frozen: false,
            sees: 0,
            instance: None,
            due: Micros(0),
            group: None,
            group_due: Micros(0),
            reconciled: None,
            last_epoch: Epoch(0),
            host: Host {
                dice: Dice::new(!seed),
                streams: 0,
                is_guest_gone: true,
                read_buffers: BTreeMap::new(),
                output: PollOutput::default(),
            },
            fault,
        };
        node.insert_disk(disk);
        node
    }

    /// Drops the group, with all that it has in memory.
    pub fn take_disk(&mut self) -> PoolDisk {
        self.group
            .take()
            .expect("it has a disk")
            .into_store()
            .close()
    }

    /// Creates a new group on a disk.
    pub fn insert_disk(&mut self, disk: PoolDisk) {
        let store = PoolStore::open(disk, &NAMES, &|_| false).expect("the volumes exist");
        (self.group, self.reconciled) = (
            Some(Box::new(ReplicaGroup::new(GUEST, store, self.fault))),
            None,
        );
    }

    /// Its replica.
    pub fn group(&self) -> &Group {
        self.group.as_ref().expect("it has a disk")
    }

    /// Its replica, which gets a poll for whatever is done with it.
    pub fn wake_group(&mut self) -> &mut Group {
        self.group_due = Micros(0);
        self.group_mut()
    }

    fn group_mut(&mut self) -> &mut Group {
        self.group.as_mut().expect("it has a disk")
    }

    /// Its disk.
    pub fn disk(&mut self) -> &mut PoolDisk {
        self.group_mut().store_mut().access()
    }

    /// What its disk says about the replica.
    pub fn metadata(&self) -> ReplicaMetadata {
        self.group().store().metadata()
    }

    /// Whether that is being written.
    pub fn is_writing_metadata(&self) -> bool {
        self.group().store().is_writing_metadata()
    }

    /// It loses its power, with all that is in its memory.
    pub fn lose_power(&mut self) {
        let mut disk = self.take_disk();
        disk.lose_power();
        self.insert_disk(disk);
        self.disk().drive().has_failed_to_store = false;
        self.host.read_buffers.clear();
        (self.is_up, self.instance, self.host.streams) = (false, None, 0);
    }

    /// Whether it follows an owner with its replica, and has not just lost part of it.
    pub fn is_healthy_follower(&self) -> bool {
        self.group()
            .follower()
            .is_some_and(|it| it.is_followed() && !it.has_failed())
    }

    /// Whether its disk has failed a write since it was switched on.
    pub fn has_failed(&mut self) -> bool {
        self.group().has_disk_failed() || self.disk().pool().health().failure.is_some()
    }

    /// Takes a frame.
    pub fn receive(&mut self, now: Micros, frame: &[u8]) {
        match peek(frame) {
            Some((name, Some(chunk))) => {
                self.wake_group()
                    .receive_chunk(&NO_SESSIONS, name, chunk, frame)
            }
            Some((name, None)) => self
                .wake_group()
                .receive_reply(&NO_SESSIONS, now, name, frame),
            None => {}
        }
    }

    /// Queues a request of the guest. The group must have a free slot.
    pub fn submit(&mut self, token: u32, kind: RequestKind, range: SectorRange) {
        if kind == RequestKind::Read {
            let mut buffer = vec![0; range.bytes()];
            fill(&mut buffer, GARBAGE);
            self.host.read_buffers.insert(token.into(), buffer);
        }
        let buffers = &[DmaSegment {
            address: Pa(token.into()),
            bytes: range.bytes() as u32,
        }];
        let id = RequestId {
            device: range.volume.into(),
            tag: Tag(token),
        };
        self.wake_group()
            .submit(&GuestRequest {
                id,
                kind,
                range,
                buffers,
                checkpoint: 0,
            })
            .expect("a slot is free");
    }

    /// Does what is due. `state` is the cluster state that it [`sees`](Self::sees).
    pub fn poll(&mut self, now: Micros, state: &Agreed) -> PollOutput {
        self.reconcile(state);
        self.manage_guest(state);
        self.poll_disk(now);
        if self.group_due <= now
            && let Some(group) = &mut self.group
        {
            self.host.is_guest_gone = self.instance.is_none_or(|it| it.stop_reason.is_some());
            self.group_due = group.poll(now, &mut self.host);
            self.poll_disk(now);
        }
        self.due = self
            .disk()
            .due()
            .unwrap_or(Micros(u64::MAX))
            .min(self.group_due);
        std::mem::take(&mut self.host.output)
    }

    fn poll_disk(&mut self, now: Micros) {
        self.disk().drive().clock = now;
        if self.disk().poll() && !self.group().is_idle() {
            self.wake_group();
        }
    }

    fn reconcile(&mut self, state: &Agreed) {
        if self.group().has_ended() {
            let disk = self.take_disk();
            self.insert_disk(disk);
        }
        if self.reconciled == Some(self.sees)
            || self.reconciled.is_none()
                && state
                    .replicas(GUEST)
                    .is_none_or(|it| !it.boards.has(self.id))
        {
            return;
        }
        self.reconciled = Some(self.sees);
        let local = LocalBoard {
            board: self.id,
            incarnation: self.incarnation,
            era: Era::BLANK,
            secret: SECRET.clone(),
        };
        match ClusterView::new(state, &local, GUEST) {
            Some(view) => self.wake_group().set_view(view),
            None => self.wake_group().dismiss(local.era, state.epoch(GUEST)),
        }
        if self.group().is_named_keeper() {
            self.wake_group().begin_keeping(true);
        }
    }

    /// Has the guest stop, if it is here.
    pub fn stop_guest(&mut self, reason: Reason) {
        if let Some(instance) = self.instance.as_mut().filter(|it| it.stop_reason.is_none()) {
            instance.stop_reason = Some(reason);
            self.wake_group();
        }
    }

    /// Has the frozen guest continue in `epoch`. Returns false if it is not here.
    pub(super) fn resume_guest(&mut self, epoch: Epoch) -> bool {
        if let Some(instance) = &mut self.instance {
            (instance.epoch, self.last_epoch) = (epoch, epoch);
        }
        self.instance.is_some()
    }

    fn manage_guest(&mut self, state: &Agreed) {
        let (guest, epoch) = (
            state.guest(GUEST).filter(|it| it.owner == self.id),
            state.epoch(GUEST),
        );
        let should_run = !self.is_frozen
            && state
                .board(self.id)
                .is_some_and(|it| it.incarnation == self.incarnation)
            && guest.is_some_and(|it| {
                matches!(it.phase, Phase::Starting | Phase::Running)
                    && it.tenure == state.tenure(self.id)
            });
        let may_resume = state.failover_delay(GUEST).0 > 0 && state.is_live(GUEST);
        match self.instance {
            Some(Instance {
                epoch,
                stop_reason: Some(reason),
                ..
            }) if self.group().pending_requests() == 0 => {
                self.wake_group().detach();
                (self.instance, self.host.output.ended) = (None, Some((epoch, reason)));
            }
            Some(instance) if !(should_run || may_resume) || instance.epoch != epoch => {
                self.stop_guest(Reason::Operator)
            }
            None if should_run && epoch > self.last_epoch && !self.group().is_retired() => {
                assert!(self.wake_group().attach(), "there is a ring");
                (self.instance, self.last_epoch) = (
                    Some(Instance {
                        epoch,
                        has_started: false,
                        stop_reason: None,
                    }),
                    epoch,
                );
            }
            // It was to stop before it could start.
            None if guest.is_some_and(|it| it.phase == Phase::Leaving) => {
                self.host.output.ended = Some((epoch, Reason::Operator))
            }
            _ => {}
        }
    }
}
