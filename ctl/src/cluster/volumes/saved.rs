//! A guest's volumes go to a file with it, and come back from there (`docs/replication.md`).

use std::path::Path;

use cluster_proto::ids::{BoardId, GuestId, MigrationId};
use cluster_proto::placement::{Verdict, verdict_in_class};
use cluster_proto::service::volumes::{MAX_REQUEST, VolumeError};
use cluster_proto::state::types::{Class, Operation};
use el2_hyp::volume::Label;
use hearth_common::report::Failure;
use hearth_pack::{DiskImage, Size};

use super::super::orders::order;
use super::super::saved::Draft;
use super::super::saved::volumes::{Stored, first_byte, seal};
use super::super::session::{Look, Session};
use super::carry_out::{Task, ask, carry_out, question, refused};
use super::disks::{Disk, Kept, disk, hosts, kept};
use super::fill::call_off;
use super::{carry_out_when_free, clear_up, export, mib, names_of, silent};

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
        session: &mut Session,
        look: &Look,
        guest: GuestId,
        (board, id): (BoardId, MigrationId),
    ) -> Result<Option<Self>, Failure> {
        let names = names_of(&look.ledger, guest);
        let Some(first) = names.first() else {
            return Ok(None);
        };
        let disk = disk(session, look, board)?.ok_or_else(|| silent(look, board))?;
        let size = |name: &Label| (name.clone(), disk.volume(name).map_or(0, |it| it.bytes));
        let it = Self {
            board,
            name: unused(&disk, first, "saving"),
            id,
            volumes: names.iter().map(size).collect(),
        };
        no_room(&disk, it.bytes(), "while the guest's volumes are saved")?;
        let state = ask(session, board, &it.task().order(&it.name, 0)?)?;
        match state.ok_or_else(|| silent(look, board))?.trouble {
            VolumeError::None => Ok(Some(it)),
            why => Err(refused(session, board, why)),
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
    pub fn remind(&self, session: &mut Session) -> Result<(), Failure> {
        let (order, mut room) = (self.task().order(&self.name, 0)?, [0; MAX_REQUEST]);
        session
            .post(self.board, &question(&order, &mut room))
            .map(drop)
    }

    /// The guest is saved: adds the volumes to its file, behind a record of so many bytes.
    ///
    /// # Errors
    /// The board does not tell, the file cannot be written, or somebody called it off.
    pub fn fetch(
        &self,
        session: &mut Session,
        look: &Look,
        draft: &mut Draft,
        record: u64,
    ) -> Result<(), Failure> {
        let task = (&self.name, mib(self.bytes())?, self.task());
        carry_out(session, look, task, &[self.board])?;
        let (file, path) = draft.file()?;
        let to = (file, path, first_byte(record));
        export::append(session, self.board, (&self.name, self.bytes()), to)?;
        let volumes: Vec<_> = self
            .volumes
            .iter()
            .map(|it| (it.0.as_str(), it.1))
            .collect();
        seal(file, record, &volumes).map_err(|error| Failure::file("write", path, error))
    }

    /// The board gets its room back.
    pub fn end(self, session: &mut Session, look: &Look) {
        // One that does not hear it finds out by itself.
        let _ = call_off(session, self.id.0, &[self.board]);
        clear_up(session, look, &[self.name], self.board);
    }
}

/// Whether a board's disk has what a guest's replicated volumes hold now, if they hold anything: only that copy is kept, and the other one overwritten.
fn has_present_data(
    session: &mut Session,
    look: &Look,
    guest: GuestId,
    board: BoardId,
) -> Result<(), Failure> {
    let Some(set) = look.ledger.replicas(guest).filter(|it| !it.forced) else {
        return Ok(());
    };
    let names = names_of(&look.ledger, guest);
    let names: Vec<_> = names.iter().map(Label::to_string).collect();
    let own = kept(session, look, board, &names)?;
    let mut counts = set.on(board).is_none_or(|it| own == Kept::Replica(it.name));
    for other in set
        .boards
        .iter()
        .filter(|it| *it != board && set.in_sync.is_empty())
    {
        counts &= match kept(session, look, other, &names)? {
            Kept::Missing => true,
            Kept::New => own != Kept::Missing,
            Kept::Unknown | Kept::Replica(_) => false,
        };
    }
    if counts {
        return Ok(());
    }
    let (its, board) = (look.guest_name(guest), look.board_name(board));
    Err(Failure::Trouble(format!(
        "{board} is not known to have the present data of {its}, which is to be kept: start {its} once, or name its other board by --to, or choose a copy by `hearth volume force`"
    )))
}

/// A volume that comes back from a file.
struct Returning {
    name: Label,
    stored: Stored,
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
    /// Works out where they go: to the board `to`, or to one of that class that has the guest's present data. None if there are none.
    ///
    /// # Errors
    /// No board will do.
    pub fn plan(
        session: &mut Session,
        look: &Look,
        (guest, stored): (GuestId, &[Stored]),
        (class, to): (&Class, Option<BoardId>),
    ) -> Result<Option<Self>, Failure> {
        if stored.is_empty() {
            return Ok(None);
        }
        let its = look.guest_name(guest);
        let set = look.ledger.replicas(guest);
        let asked = hosts(look)
            .into_iter()
            .filter(|it| to.is_none_or(|to| to == *it));
        let mut judged: Vec<_> = asked
            .map(|it| (it, verdict_in_class(&look.ledger, guest, class, it)))
            .collect();
        // Of volumes that were never used that one's count.
        judged.sort_by_key(|it| set.is_none_or(|set| set.first != it.0));
        let Some(&(board, _)) = judged
            .iter()
            .find(|it| matches!(it.1, Verdict::Fits { .. }))
        else {
            let why: Vec<_> = judged
                .iter()
                .map(|it| look.judgement(it.0, &it.1))
                .collect();
            return Err(Failure::Trouble(format!(
                "no board can take {its} as it was saved: {}",
                why.join("; ")
            )));
        };
        has_present_data(session, look, guest, board)?;
        let disk = disk(session, look, board)?.ok_or_else(|| silent(look, board))?;
        no_room(
            &disk,
            stored.iter().map(|it| it.bytes).sum(),
            "beside the guest's present volumes, which are kept",
        )?;
        let volumes =
            names_of(&look.ledger, guest)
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
    pub fn changes(&self, look: &Look) -> Vec<String> {
        let board = look.board_name(self.board);
        let told = self.volumes.iter().filter_map(|volume| {
            let [_, kept] = volume.aside.as_ref()?;
            let (name, size) = (&volume.name, Size(volume.present_bytes));
            Some(format!("volume {name} goes back to what it held when the guest was saved; what it holds now ({size}) is kept on {board} as {kept}"))
        });
        told.collect()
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
        session: &mut Session,
        look: &Look,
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
                    session,
                    look,
                    (name, mib(stored.bytes)?, Task::Fill(image)),
                    &[board],
                )
            },
        );
        let chosen = filled.and_then(|()| match look.ledger.replicas(guest) {
            Some(_) => order(session, Operation::Force { guest, board }),
            // Boards of the last release restore no guest with volumes. An order that they do not know keeps them out.
            None => order(
                session,
                Operation::Follow {
                    edition: look.ledger.terms.edition,
                },
            ),
        });
        chosen.inspect_err(|_| clear_up(session, look, &made, board))?;
        for Returning { name, aside, .. } in &self.volumes {
            let Some(names) = aside.clone() else { continue };
            let done = carry_out(session, look, (name, 0, Task::Exchange(names)), &[board]);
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
    pub fn undo(&self, session: &mut Session, look: &Look) -> Result<(), Failure> {
        for Returning { name, aside, .. } in &self.volumes {
            let Some([restored, kept]) = aside.clone() else {
                continue;
            };
            let exchange = || Task::Exchange([kept.clone(), restored.clone()]);
            carry_out_when_free(session, look, (name, 0, &exchange), &[self.board])?;
            clear_up(session, look, &[restored], self.board);
        }
        Ok(())
    }
}
