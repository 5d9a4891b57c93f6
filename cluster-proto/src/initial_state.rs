//! A cluster's first cluster state, made from its manifest: the same on every board, whichever board the package is
//! for.

use core::fmt;

use crate::guest_from_manifest::new_guest;
use crate::ids::{BoardId, BoardSet, GuestId};
use crate::limits::VOTER_SLOTS;
use crate::manifest::{self, ImageNumber, ManifestView};
use crate::state::ClusterState;
use crate::state::groups::Template;
use crate::state::images::Image;
use crate::state::records::{Board, Denied, Name};
use crate::state::types::VolumeOptions;

/// Why a manifest makes no cluster state. Whoever packs it asks too, so that a board never has to say so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialStateError {
    /// The cluster state has no room for so many boards.
    Boards,
    /// The guest with this number does not fit.
    Guest(u8, Denied),
    /// A disk of the guest with this number does not fit.
    Disk(u8, Denied),
    /// The image with this number does not fit.
    Image(u16),
    /// The guest with this number names an image that is not there.
    NoImage(u8),
    /// The group with this number does not fit.
    Group(u8, Denied),
    /// The service with this number does not fit.
    Service(u8, Denied),
}

impl fmt::Display for InitialStateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = |denied: &Denied| match denied {
            Denied::Capacity => "there is no room for more",
            Denied::Taken => "its name is taken",
            Denied::AddressTaken => "its address is taken",
            Denied::PortTaken => "its port is taken",
            _ => "it is out of range",
        };
        match self {
            Self::Boards => write!(f, "there are more boards than the cluster state can hold"),
            Self::Guest(at, denied) => write!(f, "guest {at}: {}", why(denied)),
            Self::Disk(at, denied) => write!(f, "a disk of guest {at}: {}", why(denied)),
            Self::Group(at, denied) => write!(f, "group {at}: {}", why(denied)),
            Self::Service(at, denied) => write!(f, "service {at}: {}", why(denied)),
            Self::Image(at) => write!(f, "image {at}: there is no room for more"),
            Self::NoImage(at) => write!(
                f,
                "guest {at} names an image that the manifest does not list"
            ),
        }
    }
}

impl core::error::Error for InitialStateError {}

/// Fills the empty `state` with what `manifest` describes: no voter slot is taken, no board is in, and no guest runs.
/// Its checksum is the digest by which boards see that they were packed alike.
///
/// # Errors
/// [`InitialStateError`] when it does not fit; the cluster state is of no use then.
pub fn initial_state<const B: usize, const G: usize, const D: usize>(
    manifest: &ManifestView<'_>,
    state: &mut ClusterState<B, G, D>,
) -> Result<u64, InitialStateError> {
    let hosts = manifest.hosts();
    let used = || manifest.boards().enumerate().filter(|it| !it.1.is_unused());
    let boards = hosts.count_ones() as usize;
    let mut voters = Voters::of(boards, used().count() - boards);
    for (at, board) in used() {
        // A manifest has at most 16 boards.
        let id = BoardId(at as u8);
        let votes = voters.next(board.witness);
        let slot = state.boards.get_mut(at).ok_or(InitialStateError::Boards)?;
        let name = Name::try_from(board.name.as_str()).unwrap_or_default();
        *slot = Some(Board::new(name, votes, board.witness));
        if votes && !state.membership.add(id) {
            return Err(InitialStateError::Boards);
        }
    }
    let everywhere = BoardSet(hosts.into());
    for (at, image) in manifest.images().enumerate() {
        let held = Image {
            digest: image.digest.0,
            size: u64::from(image.length),
            held: everywhere,
        };
        // A manifest has at most 384 images.
        let room = state.images.push(held);
        room.map_err(|_| InitialStateError::Image(at as u16))?;
    }
    for (at, (guest, options)) in (0..).zip(manifest.guests().zip(manifest.volume_options())) {
        add_guest(at, &guest, &options, state)?;
    }
    add_services(manifest, state)?;
    Ok(state.checksum())
}

/// Adds the start order, policies, groups and services. Slots were taken in order, so the manifest's
/// positions are their ids.
#[inline(never)] // Keeps their records off the stack while guests are added.
fn add_services<const B: usize, const G: usize, const D: usize>(
    manifest: &ManifestView<'_>,
    state: &mut ClusterState<B, G, D>,
) -> Result<(), InitialStateError> {
    for (at, after) in (0..)
        .zip(manifest.dependencies())
        .filter(|it| !it.1.is_empty())
    {
        let set = state.set_dependencies(GuestId(u16::from(at)), after);
        set.map_err(|denied| InitialStateError::Guest(at, denied))?;
    }
    for (at, policy) in (0..).zip(manifest.policies()) {
        let set = state.set_policy(GuestId(u16::from(at)), &policy);
        set.map_err(|denied| InitialStateError::Guest(at, denied))?;
    }

    let set = state.set_rejoin_grace(manifest.rejoin_grace_ms());
    debug_assert!(set.is_ok(), "the manifest's parser has checked the range");
    for (at, group) in (0..).zip(manifest.groups()) {
        let guest = group.template;
        let made = state.create_group(&group.spec, Template::Adopt(guest));
        made.map_err(|denied| InitialStateError::Group(at, denied))?;
    }
    for (at, spec) in (0..).zip(manifest.services()) {
        let made = state.create_service(&spec);
        made.map_err(|denied| InitialStateError::Service(at, denied))?;
    }
    Ok(())
}

/// Who votes: witnesses, which do nothing else, and the first of the boards. An odd number, since one more than that
/// survives no more losses.
struct Voters {
    boards: usize,
    witnesses: usize,
}

impl Voters {
    /// Of so many boards and witnesses. There is a board among them if there is one at all.
    fn of(boards: usize, witnesses: usize) -> Self {
        let witnesses = witnesses.min(VOTER_SLOTS - usize::from(boards > 0));
        let most = boards.min(VOTER_SLOTS - witnesses);
        let even = (most + witnesses).is_multiple_of(2);
        Self {
            boards: most - usize::from(even && most > 1),
            witnesses: witnesses - usize::from(even && most <= 1 && witnesses > 0),
        }
    }

    /// Whether the next board or witness of the list votes.
    fn next(&mut self, witness: bool) -> bool {
        let left = if witness {
            &mut self.witnesses
        } else {
            &mut self.boards
        };
        let votes = *left > 0;
        *left = left.saturating_sub(1);
        votes
    }
}

#[inline(never)]
fn add_guest<const B: usize, const G: usize, const D: usize>(
    at: u8,
    guest: &manifest::Guest,
    options: &[VolumeOptions],
    state: &mut ClusterState<B, G, D>,
) -> Result<(), InitialStateError> {
    let digest = |number: ImageNumber| Some(state.images.get(number.0.into())?.digest);
    let new = new_guest(guest, options, &digest).ok_or(InitialStateError::NoImage(at))?;
    // A manifest has no more guests than the state, so only their disks can lack space.
    state
        .create_guest(&new)
        .map(drop)
        .map_err(|denied| match denied {
            Denied::Capacity | Denied::NoBoard if !guest.disks.is_empty() => {
                InitialStateError::Disk(at, denied)
            }
            _ => InitialStateError::Guest(at, denied),
        })
}
