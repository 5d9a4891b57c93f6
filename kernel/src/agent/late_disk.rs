//! Restarts a board whose USB disk has appeared after its boot, as soon as that costs no guest its memory.

use cluster_proto::ids::{Micros, Span};
use cluster_proto::placement::choose_live;

use super::conversion::can_restart;
use super::host::MemberHost;
use super::turn::Turn;
use crate::limits::{BoardAgent, MAX_BOARD_GUESTS};
use crate::stream::Role;
use crate::time::now_micros;

/// Boards take turns of this many seconds by the time of day, and restart only in the first half of theirs. Two whose
/// disks come together would otherwise both count on the other's vote.
const TURN_S: u32 = 4;
/// The time between two requests to migrate the board's guests.
const EVACUATION_INTERVAL: Span = Span::millis(10_000);

pub(super) struct LateDiskRestart {
    evacuate_at: Micros,
}

impl LateDiskRestart {
    pub const NEW: Self = Self {
        evacuate_at: Micros(0),
    };

    /// Call it about once a second.
    #[cold]
    pub fn poll(&mut self, agent: &mut BoardAgent, turn: &mut Turn<'_, impl MemberHost>) {
        let (host, now) = (turn.host, now_micros());
        let media = host.media().filter(|it| it.has_late_disk());
        let Some(media) = media.filter(|_| agent.node().is_dispensable()) else {
            return;
        };
        let (me, state) = (agent.node().board(), agent.node().cluster_state());
        let is_awaiting_guest = (state.guests())
            .any(|it| it.2.moving.as_ref().is_some_and(|it| it.to == me))
            || host.streams().inboxes.count(Role::Arrival) > 0;
        let turns = state.boards().map(|it| it.0.0).fold(me.0, u8::max) + 1;
        let second = host.wall_clock().seconds() % (TURN_S * u32::from(turns));
        let has_turn = turns == 1 || second / (TURN_S / 2) == 2 * u32::from(me.0);
        let is_empty = turn.owned_guests().next().is_none() && !is_awaiting_guest;
        if is_empty && has_turn && can_restart(host) {
            media.request_restart();
        } else if now >= self.evacuate_at {
            self.evacuate_at = now.after(EVACUATION_INTERVAL);
            for slot in 0..MAX_BOARD_GUESTS {
                let state = agent.node().cluster_state();
                if let Some(copy) = turn.state.copies[slot]
                    && state
                        .guest(copy.guest)
                        .is_some_and(|it| it.moving.is_none())
                    && choose_live(state, copy.guest).is_some()
                {
                    agent.evacuate(copy.guest, copy.epoch, turn);
                }
            }
        }
    }
}
