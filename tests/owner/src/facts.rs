//! Which guests and boards exist, read from the boards' memory and not through the tool.

use std::cell::RefCell;
use std::collections::BTreeMap;

use cluster_proto::ids::{BoardSet, Index};
use cluster_proto::state::types::{Digest, EventKind, Phase, Reason, VolumeKind, Wanted};
use test_boards::Drive;

use crate::rack;

/// Identifies a guest through renames: the address of its first NIC.
pub type Mac = [u8; 6];

/// In the name of a container's image volume, this precedes the first digits of the image's digest.
const IMAGE_INFIX: &str = "-oci-";

/// A guest that is no member of a group.
#[derive(Clone, Debug)]
pub struct Guest {
    pub name: String,
    pub mac: Mac,
    pub is_wanted: bool,
    /// The board that runs it.
    pub owner: Option<usize>,
    /// The board to which it migrates.
    pub destination: Option<usize>,
    pub has_pending_changes: bool,
    pub is_container: bool,
    /// The first digits of the digest of its container's image.
    pub image: Option<String>,
    /// The initrd that has a container's init.
    pub init: Digest,
    /// The log index at which it was last asked to shut down.
    pub asked_at: Option<Index>,
    /// The same for when it last did that.
    pub shut_down_at: Option<Index>,
    pub nics: usize,
    /// The volumes that it writes to.
    pub volumes: Vec<Volume>,
    /// The names of those that it has after its next start.
    pub next_volumes: Vec<String>,
    /// The boards that are to have them.
    pub boards: Vec<usize>,
    /// How many of those keep them once a move has ended.
    staying: usize,
    /// After how many seconds a lost copy is rebuilt, if they are replicated.
    pub replace_after_s: Option<u32>,
}

#[derive(Clone, Debug)]
pub struct Volume {
    pub name: String,
    pub drive: Drive,
    /// It holds nothing but [trails](crate::trail). A container's has a file system.
    pub has_trail: bool,
    /// The size that its copies are to reach.
    pub ordered_mib: usize,
}

impl Guest {
    pub fn boots(&self) -> u32 {
        Drive::with_mac(self.mac, 0).boots()
    }

    pub fn copies(&self) -> usize {
        self.staying
    }

    pub fn first_volume(&self) -> &str {
        &self.volumes[0].name
    }
}

#[derive(Clone, Debug, Default)]
pub struct Facts {
    index: Index,
    pub guests: Vec<Guest>,
    /// The guests whose disks are all ephemeral, which `guests` leaves out.
    pub ephemeral_guests: Vec<(String, Mac)>,
    /// Each kept volume with each board that is said to have all its data.
    pub complete_copies: Vec<(String, usize)>,
    pub groups: Vec<String>,
    pub services: Vec<String>,
    /// The cluster's boards, by their numbers in the rack.
    pub boards: Vec<usize>,
    pub voters: Vec<usize>,
    /// For each board, a number that changes whenever it joins again.
    pub tenures: BTreeMap<usize, u64>,
}

impl Facts {
    /// Reads the newest cluster state. Some board must be on.
    pub fn read() -> Self {
        thread_local! {
            static NEWEST: RefCell<Facts> = RefCell::default();
        }
        let shown = Self::shown();
        NEWEST.with_borrow_mut(|newest| {
            // A board that has rebooted shows an earlier state until there is a leader.
            if shown.index >= newest.index {
                *newest = shown;
            }
            newest.clone()
        })
    }

    pub fn has_quorum(&self) -> bool {
        let on = rack::with(|it| it.boards_on());
        2 * self.voters.iter().filter(|it| on.contains(it)).count() > self.voters.len()
    }

    fn shown() -> Self {
        rack::with(|rack| {
            rack.boards.state(|state| {
                let numbers = |boards: BoardSet| {
                    let entries = boards.iter().filter_map(|it| state.board(it));
                    Vec::from_iter(entries.map(|it| rack::board_number(&it.name)))
                };
                let (mut guests, mut ephemeral_guests) = (Vec::new(), Vec::new());
                for (id, _, guest) in state.guests() {
                    let definition = state.definition(id);
                    let mac = definition.macs().next().unwrap_or_default();
                    let mut volumes = Vec::new();
                    let mut boards = BoardSet(0);
                    for (disk, volume) in (0..).zip(state.volumes_of(id)) {
                        if volume.kind != VolumeKind::Ephemeral
                            && !volume.name.contains(IMAGE_INFIX)
                        {
                            boards = state.boards_of(volume);
                            volumes.push(Volume {
                                name: volume.name.to_string(),
                                drive: Drive::with_mac(mac, disk),
                                ordered_mib: volume.size_mib as usize,
                                has_trail: !state.is_container(id),
                            });
                        }
                    }
                    if state.is_template(id) || state.group_of(id).is_some() {
                        continue;
                    }
                    if volumes.is_empty() {
                        ephemeral_guests.push((guest.name.to_string(), mac));
                        continue;
                    }
                    let image = state
                        .volumes_of(id)
                        .find_map(|it| it.name.rsplit_once(IMAGE_INFIX));
                    let events = || state.events.iter().filter(|it| it.guest == Some(id));
                    let requests = events().filter(|it| {
                        matches!(it.what, EventKind::ShuttingDown | EventKind::Rebooting)
                    });
                    let shutdowns = events()
                        .filter(|it| (it.what, it.reason) == (EventKind::Left, Reason::ShutDown));
                    let next = state.pending(id).unwrap_or(definition);
                    let owner = (guest.phase == Phase::Running).then_some(guest.owner);
                    guests.push(Guest {
                        name: guest.name.to_string(),
                        mac,
                        is_wanted: guest.wanted == Wanted::Running,
                        owner: numbers(owner.into_iter().collect()).pop(),
                        destination: numbers(guest.moving.iter().map(|it| it.to).collect()).pop(),
                        has_pending_changes: state.pending(id).is_some(),
                        is_container: state.is_container(id),
                        image: image.map(|it| it.1.to_owned()),
                        init: definition.initrd,
                        asked_at: requests.map(|it| it.index).max(),
                        shut_down_at: shutdowns.map(|it| it.index).max(),
                        nics: definition.nics.len(),
                        volumes,
                        next_volumes: Vec::from_iter(next.stored().map(|it| it.name.to_string())),
                        boards: numbers(boards),
                        staying: state.replicas(id).map_or(boards, |it| it.staying()).len(),
                        replace_after_s: state.replicas(id).map(|it| it.rules.replace_after_s),
                    });
                }
                Self {
                    index: state.index,
                    guests,
                    ephemeral_guests,
                    complete_copies: Vec::from_iter(state.kept_volumes().flat_map(|it| {
                        numbers(it.current)
                            .into_iter()
                            .map(|board| (it.name.to_string(), board))
                    })),
                    groups: Vec::from_iter(state.groups().map(|it| it.1.spec.name.to_string())),
                    services: Vec::from_iter(state.services().map(|it| it.1.spec.name.to_string())),
                    boards: numbers(state.board_set()),
                    tenures: state
                        .boards()
                        .map(|(_, it)| (rack::board_number(&it.name), it.tenure.0))
                        .collect(),
                    voters: numbers(state.membership.boards()),
                }
            })
        })
    }

    pub fn guest(&self, name: &str) -> Option<&Guest> {
        self.guests.iter().find(|it| it.name == name)
    }

    /// The name of the volume that is behind a guest's drive.
    pub fn volume_at(&self, drive: Drive) -> Option<&str> {
        let mut volumes = self.guests.iter().flat_map(|it| &it.volumes);
        Some(&volumes.find(|it| it.drive == drive)?.name)
    }

    pub fn ephemeral_guest(&self, name: &str) -> Option<Mac> {
        let found = self.ephemeral_guests.iter().find(|it| it.0 == name);
        found.map(|it| it.1)
    }
}

/// Ends the log of a failed history with what the pools hold, and what the cluster state says about each guest.
pub fn print_for_diagnosis() {
    rack::with(|rack| {
        let boards = rack.boards_on();
        for board in &boards {
            println!("board {board} has {:?}", rack.boards.datasets(*board));
        }
        if boards.is_empty() {
            return;
        }
        rack.boards.state(|state| {
            for (id, _, guest) in state.guests() {
                let (name, keeper) = (&guest.name, state.keeper(id));
                let volumes = Vec::from_iter(state.volumes_of(id).map(|it| it.name.as_str()));
                println!(
                    "guest {id} is {name}: {:?} on {}, wanted {:?}, keeper {keeper:?}, {volumes:?}, {:?}",
                    guest.phase,
                    guest.owner,
                    guest.wanted,
                    state.replicas(id)
                );
            }
        });
    });
}
