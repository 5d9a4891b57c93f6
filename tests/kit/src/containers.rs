//! Connects a fake board's container guests to the [`FakeInit`](crate::FakeInit), which answers at once.

use std::collections::BTreeMap;

use cluster_proto::ids::{Epoch, GuestId, Micros};
use cluster_proto::service::guest_agent::{
    GuestAgentReply, GuestAgentRequest, GuestAgentStatus, MessagePart, PAGE_BYTES,
};
use cluster_proto::state::types::Reason;

use crate::host::Host;
use crate::{FakeContainer, FullState};

/// The container guests of one board.
#[derive(Default)]
pub(crate) struct Containers {
    pub running: BTreeMap<GuestId, FakeContainer>,
    pub last_outputs: BTreeMap<GuestId, (Epoch, String)>,
    /// The pages of incomplete messages, and the answers to complete ones, by token.
    pages: BTreeMap<u64, BTreeMap<u8, Vec<u8>>>,
    answers: BTreeMap<u64, String>,
    now: Micros,
}

impl Host<'_> {
    /// Starts the init of a guest, if it is a container guest.
    pub fn start_container(&mut self, guest: GuestId, name: &str, state: &FullState) {
        if let Some(digest) = state.definition(guest).container_settings() {
            let disk = self
                .board
                .images
                .get(digest)
                .map_or(&[][..], |it| &it.bytes);
            let container = FakeContainer::new(name, disk, self.board.containers.now);
            self.board.containers.running.insert(guest, container);
        }
    }

    /// Powers off the guests whose containers the script ends.
    pub fn poll_containers(&mut self, now: Micros) {
        self.board.containers.now = now;
        let running = self.board.containers.running.iter();
        let ended =
            running.filter_map(|(guest, it)| Some((*guest, self.script.init.exit_output(it)?)));
        for (guest, output) in Vec::from_iter(ended) {
            let epoch = self.board.guests[&guest].epoch;
            self.board
                .containers
                .last_outputs
                .insert(guest, (epoch, output));
            self.board.end_guest(guest, Reason::PoweredOff);
        }
    }

    pub fn put_page(&mut self, guest: GuestId, part: MessagePart, page: &[u8]) {
        let (all, init) = (&mut self.board.containers, &mut self.script.init);
        let Some(container) = all.running.get(&guest).filter(|_| !init.is_absent) else {
            return;
        };
        let pages = all.pages.entry(part.token).or_default();
        pages.insert(part.index, page.into());
        if pages.len() == usize::from(part.length).div_ceil(PAGE_BYTES) {
            let message = Vec::from_iter(std::mem::take(pages).into_values()).concat();
            let message = str::from_utf8(&message).expect("Base64");
            all.answers
                .entry(part.token)
                .or_insert_with(|| init.answer(container, message, all.now));
        }
    }

    pub fn init_answer(&self, guest: GuestId, request: GuestAgentRequest) -> GuestAgentReply {
        let all = &self.board.containers;
        let (status, answer) = match all.answers.get(&request.token) {
            _ if self.script.init.is_absent || !all.running.contains_key(&guest) => {
                (GuestAgentStatus::Absent, "")
            }
            Some(answer) => (GuestAgentStatus::Done, answer.as_str()),
            None => (GuestAgentStatus::Lost, ""),
        };
        GuestAgentReply::new(status, 0, answer.as_bytes(), request.offset)
    }
}
