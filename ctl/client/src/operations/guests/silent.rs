//! Guests that run, but have not used their console or any device.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::silent::SilentGuests;
use cluster_proto::wire::codec::{Reader, Wire as _};
use hearth_pack::container::MIN_MEMORY_MIB;

use crate::{Client, ClusterView, Result, Text};

/// Queries the silent guests of all boards or of `only` one, with the seconds for which each has run.
pub(crate) fn ask(
    client: &mut Client,
    view: &ClusterView,
    only: Option<BoardId>,
) -> Result<Vec<(GuestId, u32)>> {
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

/// Sends a query to each board that owns or keeps guests, or to `only` one, and collects the answers by guest.
pub(crate) fn ask_owners<T>(
    client: &mut Client,
    view: &ClusterView,
    only: Option<BoardId>,
    question: &ServiceMessage<'_>,
    answer: impl Fn(ServiceMessage<'_>) -> Option<Vec<(GuestId, T)>>,
) -> Result<Vec<(GuestId, T)>> {
    let mut all = Vec::new();
    for (board, _) in view.state.boards() {
        let is_asked = only.is_none_or(|only| only == board);
        let is_its = |guest: GuestId| view.state.replica_writer(guest) == Some(board);
        if !view.answers(board) || !is_asked || !view.state.guests().any(|it| is_its(it.0)) {
            continue;
        }
        let reported = client.query(board, question, &answer)?;
        // A guest that has just migrated may be reported by both boards.
        let own = reported.into_iter().flatten().filter(|it| is_its(it.0));
        all.extend(own);
    }
    Ok(all)
}

/// Describes the symptom, and what to try.
pub fn notes(view: &ClusterView, id: GuestId, seconds: u32) -> [Text; 2] {
    let guest = view.guest_name(id);
    [
        text!(
            "it has run for {seconds} s without a sign of life: no console output, no active virtio driver, and no \
             network traffic"
        ),
        if view.state.machine_options(id).has_firmware() {
            "UEFI firmware normally prints within seconds. It needs at least 128 MiB of `memory`, and a `firmware` \
             file must be a build for QEMU's arm64 `virt`, such as Debian's QEMU_EFI.fd".into()
        } else if view.state.is_container(id) {
            text!(
                "a container's kernel needs at least {MIN_MEMORY_MIB} MiB: `hearth guest set {guest} --memory 256M \
                 --restart` gives it more, and `hearth guest update {guest}` gives it this tool's kernel"
            )
        } else {
            text!(
                "`console=ttyAMA0 earlycon=pl011,0x9000000` on its `command_line` makes Linux print its earliest \
                 messages to `hearth guest console {guest}`. A kernel that still prints nothing was not built for this \
                 machine (docs/reference/guest-machine.md): it needs the PL011 and virtio over MMIO, as for QEMU's \
                 `virt`"
            )
        },
    ]
}
