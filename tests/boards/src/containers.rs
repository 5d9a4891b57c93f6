//! Plays the init of container guests, directly at their boards' sessions. Their kernel may be any.

use std::collections::BTreeMap;

use cluster_proto::ids::{Epoch, GuestId};
use cluster_proto::state::types::{CONTAINER_SERIAL, ShutdownMode};
use el2_hyp::guest::Stop;
use el2_hyp::guest_agent::testing::{FakeAgent, InitCommand};
use el2_hyp::guest_agent::{Session, Status};
use kernel::testing::disk_program::{Drive, Io, Ticket};
use kernel::time::now_micros;
use test_kit::{FakeContainer, FakeInit};

use crate::Boards;

/// The copies of container guests that have run.
pub(crate) type Containers = BTreeMap<(GuestId, Epoch), FakeContainer>;

/// A write that the only container keeps in its memory until it is asked to shut down.
pub struct PageCache {
    drive: Drive,
    /// The requests that are left, last first.
    requests: Vec<Io>,
    in_flight: Option<Ticket>,
}

impl PageCache {
    /// A cache with a `write` to the container's drive.
    pub fn new(drive: Drive, write: Io) -> Self {
        Self {
            drive,
            requests: vec![Io::Flush, write],
            in_flight: None,
        }
    }

    /// Continues to write it to the disk, and returns true once it is flushed.
    fn write_back(&mut self) -> bool {
        if self.in_flight.is_none_or(|it| it.answer().is_some()) {
            self.in_flight = self.requests.pop().map(|it| self.drive.start(it));
        }
        self.in_flight.is_none()
    }
}

impl Boards {
    pub(crate) fn poll_containers(&mut self) {
        for (number, board) in self.cluster.boards.iter().enumerate() {
            for (copy, slot) in board.running_containers() {
                board.machine.select();
                let guest = &slot.guest;
                let container = self.containers.entry(copy).or_insert_with(|| {
                    FakeContainer::new(
                        &guest.name,
                        &board.disk_image(guest.id, CONTAINER_SERIAL),
                        now_micros(),
                    )
                });
                let shutdown = self.cluster.state(number, |it| it.shutdown(copy.0));
                let output = self.init.exit_output(container);
                let is_asked = shutdown.is_some_and(|it| it.mode != ShutdownMode::Withdrawn);
                let cache = self.page_cache.as_mut();
                if output.is_some() || is_asked && cache.is_none_or(PageCache::write_back) {
                    for byte in output.unwrap_or_default().bytes() {
                        board.parts.console.withhold(guest.id, byte);
                    }
                    board.parts.console.release_all(guest.id);
                    guest.end(&board.core, Stop::PowerOff);
                } else {
                    guest.with_agent(&board.core, &mut |session, _| {
                        serve(&mut self.init, container, session)
                    });
                }
            }
        }
    }
}

fn serve(init: &mut FakeInit, container: &FakeContainer, session: &mut Session) {
    if init.is_absent != (session.liveness() == Status::Absent) {
        session.set_connected(!init.is_absent);
    }
    FakeAgent::default().serve_as_init(session, &mut |command| {
        Some(match command {
            InitCommand::Health => init.verdict(container).into(),
            InitCommand::Stream(message) => init.answer(container, message, now_micros()),
        })
    });
}
