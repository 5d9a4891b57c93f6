//! A guest's volumes go to a file with it, and come back from there (`docs/concepts/replication.md`).

use std::path::Path;

use cluster_proto::ids::{BoardId, GuestId, MigrationId};
use cluster_proto::placement::{Verdict, verdict_in_class};
use cluster_proto::service::volumes::{MAX_REQUEST, VolumeError};
use cluster_proto::state::types::{Class, Operation};
use el2_hyp::volume::Label;
use hearth_common::report::Failure;
use hearth_pack::{DiskImage, Size};

use super::super::orders::submit;
use super::super::saved::PartialFile;
use super::super::saved::volumes::{StoredVolume, first_byte, seal};
use super::super::session::{ClusterView, Session};
use super::carry_out::{Task, ask, carry_out, question, refused};
use super::disks::{CopyState, Disk, copy_state, disk, hosts};
use super::fill::abort;
use super::{carry_out_when_free, clean_up, export, mib, names_of, no_disk};

/// Letters of a volume's name that stay when more is added to it.
const STEM: usize = 48;

/// A name that the disk does not have yet: `NAME-WORD-1`, or with a higher number.
fn unused(disk: &Disk, name: &Label, word: &str) -> Label {
    let stem = name.as_str().get(..STEM).unwrap_or(name.as_str());
    let mut names = (1..).filter_map(|number| Label::new(&format!("{stem}-{word}-{number}")));
    let free = names.find(|it| disk.volume(it).is_none());
    free.expect("a disk has few volumes")
}

fn no_room(disk: &Disk, bytes: u64, what: &str) -> Result<(), Failure> {
    if bytes <= disk.free_bytes {
        return Ok(());
    }
    Err(Failure::Trouble(format!(
        "{} needs room for {} {what}, and has room for {}: `hearth volume list` shows what is there",
        disk.board,
        Size(bytes),
        Size(disk.free_bytes)
    )))
}

/// A copy that a board makes of a guest's volumes, as they are at the moment at which that is saved.
pub struct Aside {
    board: BoardId,
    name: Label,
    id: MigrationId,
    /// The guest's volumes, and their bytes.
    volumes: Vec<(Label, u64)>,
}

impl Aside {
    /// Has the board wait for that moment; none for a guest without volumes.
    ///
    /// # Errors
    /// It has no room, or does not answer.
    pub fn order(
        client: &mut Session,
        view: &ClusterView,
        guest: GuestId,
        (board, id): (BoardId, MigrationId),
    ) -> Result<Option<Self>, Failure> {
        let names = names_of(&view.state, guest);
        let Some(first) = names.first() else {
            return Ok(None);
        };
        let disk = disk(client, view, board)?.ok_or_else(|| no_disk(view, board))?;
        let size = |name: &Label| (name.clone(), disk.volume(name).map_or(0, |it| it.bytes));
        let it = Self {
            board,
            name: unused(&disk, first, "saving"),
            id,
            volumes: names.iter().map(size).collect(),
        };
        no_room(&disk, it.bytes(), "while the guest's volumes are saved")?;
        let state = ask(client, board, &it.task().order(&it.name, 0)?)?;
        match state.ok_or_else(|| no_disk(view, board))?.trouble {
            VolumeError::None => Ok(Some(it)),
            why => Err(refused(client, board, why)),
        }
    }

    /// Of all volumes.
    pub fn bytes(&self) -> u64 {
        self.volumes.iter().map(|it| it.1).sum()
    }

    /// Their names.
    pub fn names(&self) -> Vec<String> {
        self.volumes.iter().map(|it| it.0.to_string()).collect()
    }

    fn task(&self) -> Task {
        let names = self.volumes.iter().map(|it| it.0.clone());
        Task::CopyWhenSaved(self.id.0, names.collect())
    }

    /// Tells the board that it is still wanted.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn remind(&self, client: &mut Session) -> Result<(), Failure> {
        let (order, mut buffer) = (self.task().order(&self.name, 0)?, [0; MAX_REQUEST]);
        client
            .send(self.board, &question(&order, &mut buffer))
            .map(drop)
    }

    /// The guest is saved: adds the volumes to its file, behind a record of so many bytes.
    ///
    /// # Errors
    /// The board does not tell, the file cannot be written, or somebody called it off.
    pub fn fetch(
        &self,
        client: &mut Session,
        view: &ClusterView,
        draft: &mut PartialFile,
        record: u64,
    ) -> Result<(), Failure> {
        let task = (&self.name, mib(self.bytes())?, self.task());
        carry_out(client, view, task, &[self.board])?;
        let (file, path) = draft.file()?;
        let to = (file, path, first_byte(record));
        export::append(client, self.board, (&self.name, self.bytes()), to)?;
        let volumes: Vec<_> = self
            .volumes
            .iter()
            .map(|it| (it.0.as_str(), it.1))
            .collect();
        seal(file, record, &volumes).map_err(|error| Failure::file("write", path, error))
    }

    /// The board gets its room back.
    pub fn end(self, client: &mut Session, view: &ClusterView) {
        // One that does not hear it finds out by itself.
        let _ = abort(client, self.id.0, &[self.board]);
        clean_up(client, view, &[self.name], self.board);
    }
}

/// Whether a board's disk has what a guest's replicated volumes hold now, if they hold anything: only that copy is
/// kept, and the other one overwritten.
fn has_present_data(
    client: &mut Session,
    view: &ClusterView,
    guest: GuestId,
    board: BoardId,
) -> Result<(), Failure> {
    let Some(set) = view.state.replicas(guest).filter(|it| !it.forced) else {
        return Ok(());
    };
    let names = names_of(&view.state, guest);
    let names: Vec<_> = names.iter().map(Label::to_string).collect();
    let own = copy_state(client, view, board, &names)?;
    let mut counts = set
        .on(board)
        .is_none_or(|it| own == CopyState::Replica(it.name));
    for other in set
        .boards
        .iter()
        .filter(|it| *it != board && set.in_sync.is_empty())
    {
        counts &= match copy_state(client, view, other, &names)? {
            CopyState::Missing => true,
            CopyState::New => own != CopyState::Missing,
            CopyState::Unknown | CopyState::Replica(_) => false,
        };
    }
    if counts {
        return Ok(());
    }
    let (its, board) = (view.guest_name(guest), view.board_name(board));
    Err(Failure::Trouble(format!(
        "{board} is not known to have the present data of {its}, which is to be kept: start {its} once, or name its other board by --to, or choose a copy by `hearth volume force`"
    )))
}

/// A volume that comes back from a file.
struct Returning {
    name: Label,
    stored: StoredVolume,
    /// What it is called until all have come, and what the present one is called then; none if the board has none.
    aside: Option<[Label; 2]>,
    /// The size of the present one in bytes.
    present_bytes: u64,
}

/// A guest's volumes on their way from a file to a board.
pub struct Return {
    guest: GuestId,
    /// Where the guest goes on.
    pub board: BoardId,
    volumes: Vec<Returning>,
}

impl Return {
    /// Works out where they go: to the board `to`, or to one of that class that has the guest's present data. None if
    /// there are none.
    ///
    /// # Errors
    /// No board will do.
    pub fn plan(
        client: &mut Session,
        view: &ClusterView,
        (guest, stored): (GuestId, &[StoredVolume]),
        (class, to): (&Class, Option<BoardId>),
    ) -> Result<Option<Self>, Failure> {
        if stored.is_empty() {
            return Ok(None);
        }
        let its = view.guest_name(guest);
        let set = view.state.replicas(guest);
        let asked = hosts(view)
            .into_iter()
            .filter(|it| to.is_none_or(|to| to == *it));
        let mut judged: Vec<_> = asked
            .map(|it| (it, verdict_in_class(&view.state, guest, class, it)))
            .collect();
        // Of volumes that were never used that one's count.
        judged.sort_by_key(|it| set.is_none_or(|set| set.first != it.0));
        let Some(&(board, _)) = judged
            .iter()
            .find(|it| matches!(it.1, Verdict::Fits { .. }))
        else {
            let why: Vec<_> = judged
                .iter()
                .map(|it| view.verdict_text(it.0, &it.1))
                .collect();
            return Err(Failure::Trouble(format!(
                "no board can take {its} as it was saved: {}",
                why.join("; ")
            )));
        };
        has_present_data(client, view, guest, board)?;
        let disk = disk(client, view, board)?.ok_or_else(|| no_disk(view, board))?;
        no_room(
            &disk,
            stored.iter().map(|it| it.bytes).sum(),
            "beside the guest's present volumes, which are kept",
        )?;
        let volumes = names_of(&view.state, guest)
            .into_iter()
            .zip(stored)
            .map(|(name, stored)| Returning {
                aside: disk
                    .volume(&name)
                    .map(|_| ["restoring", "before"].map(|word| unused(&disk, &name, word))),
                present_bytes: disk.volume(&name).map_or(0, |it| it.bytes),
                stored: stored.clone(),
                name,
            });
        Ok(Some(Self {
            guest,
            board,
            volumes: volumes.collect(),
        }))
    }

    /// What becomes of the volumes that are there, a line each.
    pub fn changes(&self, view: &ClusterView) -> Vec<String> {
        let board = view.board_name(self.board);
        let reported = self.volumes.iter().filter_map(|volume| {
            let [_, kept] = volume.aside.as_ref()?;
            let (name, size) = (&volume.name, Size(volume.present_bytes));
            Some(format!("volume {name} goes back to what it held when the guest was saved; what it holds now ({size}) is kept on {board} as {kept}"))
        });
        reported.collect()
    }

    /// What the present ones are called afterwards.
    pub fn kept(&self) -> Vec<String> {
        let asides = self.volumes.iter().filter_map(|it| it.aside.as_ref());
        asides.map(|[_, kept]| kept.to_string()).collect()
    }

    /// Puts them back. The guest is stopped. Nothing that it has changes before all of them are on the board.
    ///
    /// # Errors
    /// Why not, and how its volumes stand then.
    pub fn carry_out(
        &self,
        client: &mut Session,
        view: &ClusterView,
        path: &Path,
    ) -> Result<(), Failure> {
        let (guest, board) = (self.guest, self.board);
        let mut made = Vec::new();
        let filled = self.volumes.iter().try_for_each(
            |Returning {
                 name,
                 stored,
                 aside,
                 ..
             }| {
                let name = aside.as_ref().map_or(name, |[new, _]| new);
                let image = DiskImage::within(path, stored.from, stored.bytes)?;
                made.push(name.clone());
                carry_out(
                    client,
                    view,
                    (name, mib(stored.bytes)?, Task::Fill(image)),
                    &[board],
                )
            },
        );
        let chosen = filled.and_then(|()| match view.state.replicas(guest) {
            Some(_) => submit(client, Operation::Force { guest, board }),
            // Boards of the last release restore no guest with volumes. An order that they do not know keeps them out.
            None => submit(
                client,
                Operation::Follow {
                    edition: view.state.terms.edition,
                },
            ),
        });
        chosen.inspect_err(|_| clean_up(client, view, &made, board))?;
        for Returning { name, aside, .. } in &self.volumes {
            let Some(names) = aside.clone() else { continue };
            let done = carry_out(client, view, (name, 0, Task::Exchange(names)), &[board]);
            done.map_err(|failure| match failure {
                Failure::Trouble(why) => Failure::Trouble(format!(
                    "{why}. Its volumes may be of two different moments now: do not start the guest before it is restored"
                )),
                other => other,
            })?;
        }
        Ok(())
    }

    /// Reverses [`carry_out`](Self::carry_out) for a guest that has not run since, and is stopped.
    ///
    /// # Errors
    /// Why the board does not do it.
    pub fn undo(&self, client: &mut Session, view: &ClusterView) -> Result<(), Failure> {
        for Returning { name, aside, .. } in &self.volumes {
            let Some([restored, kept]) = aside.clone() else {
                continue;
            };
            let exchange = || Task::Exchange([kept.clone(), restored.clone()]);
            carry_out_when_free(client, view, (name, 0, &exchange), &[self.board])?;
            clean_up(client, view, &[restored], self.board);
        }
        Ok(())
    }
}
