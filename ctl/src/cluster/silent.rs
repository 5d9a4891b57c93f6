//! Guests that run and give no sign of life, as their boards tell.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::silent::SilentGuests;
use cluster_proto::wire::codec::{Reader, Wire as _};
use hearth_common::report::Failure;

use super::clock::QUERIES_SINCE;
use super::session::{ClusterView, Session};

/// For how many seconds each guest has run without a sign of life, if that is too long: of the boards that answer and
/// know of it, or of `only` one.
///
/// # Errors
/// The way there is broken.
pub fn ask(
    client: &mut Session,
    view: &ClusterView,
    only: Option<BoardId>,
) -> Result<Vec<(GuestId, u32)>, Failure> {
    ask_owners(
        client,
        view,
        only,
        &ServiceMessage::AskSilent {},
        |message| {
            let ServiceMessage::Silent { guests } = message else {
                return None;
            };
            let guests = SilentGuests::get(&mut Reader::new(guests)).ok()?;
            Some(guests.iter().map(|it| (it.guest, it.seconds)).collect())
        },
    )
}

/// What boards tell of guests of their own: those that answer, know the time of day's version and have a guest, or
/// `only` one.
///
/// # Errors
/// The way there is broken.
pub fn ask_owners<T>(
    client: &mut Session,
    view: &ClusterView,
    only: Option<BoardId>,
    question: &ServiceMessage<'_>,
    answer: impl Fn(ServiceMessage<'_>) -> Option<Vec<(GuestId, T)>>,
) -> Result<Vec<(GuestId, T)>, Failure> {
    let mut all = Vec::new();
    for (board, _) in view.state.boards() {
        let tells = view.supports(board, QUERIES_SINCE);
        let is_asked = only.is_none_or(|only| only == board);
        if !tells || !is_asked || view.state.owned_by(board).next().is_none() {
            continue;
        }
        let reported = client.query(board, question, &answer)?;
        // One that has just left may be here and there.
        let own = reported.into_iter().flatten().filter(|(guest, _)| {
            let guest = view.state.guest(*guest);
            guest.is_some_and(|guest| guest.owner == board)
        });
        all.extend(own);
    }
    Ok(all)
}

/// What was looked for, and what to try.
pub fn notes(guest: &str, seconds: u32) -> [String; 2] {
    [
        format!(
            "it has run for {seconds} s without a sign of life: not a byte on its console, no virtio driver that is up, no frame"
        ),
        format!(
            "`console=ttyAMA0 earlycon=pl011,0x9000000` on its `command_line` makes Linux speak from its first moments, to `hearth guest console {guest}`; \
             a kernel that stays silent then was not made for this machine (docs/reference/guest-machine.md): it needs the PL011 and virtio over MMIO, as for QEMU's `virt`"
        ),
    ]
}
