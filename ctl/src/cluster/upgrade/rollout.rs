//! Boards on their way to another image, one at a time. Whatever goes wrong with one, it takes guests again before that is told.

use std::fs;
use std::path::Path;
use std::time::Duration;

use cluster_proto::ids::{BoardId, Incarnation};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::Failure;
use hearth_pack as pack;
use lab_clock::Instant;

use super::super::maintain::{empty, occupied, refill};
use super::super::orders::{Waited, wait_for};
use super::super::protect::lack;
use super::super::reach::Reach;
use super::super::replicas::catching_up;
use super::super::service::view::{Reports, ServiceView, recovering};
use super::super::session::{Look, Session};
use super::card::{BY_HAND, OnCard, check_package};
use super::due::{self, Due};
use super::way::{Files, InLab, Way, say};
use crate::image::BoardImage;

/// For how many seconds boards keep other tools from upgrading them, and how often they are told.
const CLAIM: u8 = 30;
const LONG_CLAIM: u8 = 250;
const CLAIM_AGAIN: Duration = Duration::from_secs(8);
/// How long the cluster may take to be well again after a board has come back.
const SETTLE: Duration = Duration::from_secs(120);
/// How long boards may take to bring their copies of volumes and of protected guests up to date, if that is all that is left.
const CATCH_UP: Duration = Duration::from_secs(6 * 3600);
/// How long a board may take to come back with its old image: one that nobody reaches waits for some minutes before it restarts by itself.
const BACK: Duration = Duration::from_secs(420);

/// An upgrade under way.
pub struct Upgrade<'a> {
    pub session: &'a mut Session,
    pub reach: &'a Reach,
    pub interrupt: &'a Interrupt,
    pub image: &'a BoardImage,
    /// Where the Raspberry Pi's own files are, if that was told.
    pub firmware: Option<&'a Path>,
    /// What boards say of a package that is made of the description.
    pub package: u64,
    /// How long a board may take to come back.
    pub timeout: Duration,
    /// This tool's number.
    pub tool: u64,
    /// When boards were last told of it.
    pub claimed: Option<Instant>,
}

/// Another tool upgrades boards.
pub fn somebody_else() -> Failure {
    Failure::Trouble(format!(
        "somebody else upgrades this cluster, or did until a moment ago: try again in {CLAIM} s"
    ))
}

/// How far it has come.
pub enum End {
    /// All is done.
    Done,
    /// It stops here: why.
    Stopped(String),
}

/// The way to a board: by its card if it boots from one, or by the lab in which it is. `firmware` is for cards.
///
/// # Errors
/// There is none over the network.
pub fn way_to(
    session: &mut Session,
    board: &Due,
    firmware: Option<&Path>,
) -> Result<Box<dyn Way>, Failure> {
    if let Some(card) = OnCard::find(session, board, firmware)? {
        return Ok(Box::new(card));
    }
    match &session.lab {
        Some(lab) => Ok(Box::new(InLab(lab.clone()))),
        None => Err(Failure::Trouble(format!(
            "{} cannot be upgraded over the network: it has an older release, or boots from no card of `hearth flash`. So {BY_HAND}",
            board.name
        ))),
    }
}

impl Upgrade<'_> {
    /// Upgrades these boards, and notes in `upgraded` which have it behind them.
    ///
    /// # Errors
    /// Somebody else upgrades boards, or something refuses.
    pub fn all(&mut self, boards: &[Due], upgraded: &mut Vec<String>) -> Result<End, Failure> {
        self.claim()?;
        let mut left = boards.to_vec();
        let mut services = Vec::new();
        loop {
            if let End::Stopped(why) = self.settle(&services)? {
                return Ok(End::Stopped(why));
            }
            if left.is_empty() {
                let look = self.session.look();
                look.iter()
                    .flat_map(|it| lack::troubles(it, true))
                    .for_each(|it| say(&it));
                return Ok(End::Done);
            }
            let look = self.session.look()?;
            if !due::troubles(self.session.outline.cluster.as_str(), &look).is_empty() {
                // A witness restarts so quickly that the others may notice it only now.
                continue;
            }
            services = ServiceView::all(&look, &Reports::default());
            let next = left.remove(next(&look, &left));
            if let Some(why) = due::stuck(look, std::slice::from_ref(&next)) {
                return Ok(End::Stopped(why));
            }
            if let End::Stopped(why) = self.one(&next)? {
                // What comes after this finds the cluster whole.
                self.interrupt.forget();
                self.settle(&services)?;
                return Ok(End::Stopped(why));
            }
            upgraded.push(next.name);
        }
    }

    /// Waits until the cluster is well, and these services have their healthy back ends again.
    fn settle(&mut self, services: &[ServiceView]) -> Result<End, Failure> {
        let cluster = self.session.outline.cluster.to_string();
        let begun = Instant::now();
        let waited = loop {
            let waited = self.wait(SETTLE, &mut |look| {
                [due::troubles(&cluster, look), recovering(services, look)].concat()
            })?;
            let Waited::TooLong(troubles) = &waited else {
                break waited;
            };
            let look = self.session.look()?;
            let mut copies = catching_up(&look);
            copies.extend(lack::troubles(&look, false));
            let is_all = troubles.iter().all(|trouble| copies.contains(trouble));
            if !is_all || begun.elapsed() >= CATCH_UP {
                break waited;
            }
        };
        Ok(match waited {
            Waited::Complete => End::Done,
            Waited::Interrupted(_) => End::Stopped("interrupted".into()),
            Waited::TooLong(troubles) => {
                End::Stopped(format!("the cluster is not well: {}", troubles.join("; ")))
            }
        })
    }

    fn one(&mut self, due: &Due) -> Result<End, Failure> {
        let mut way = way_to(self.session, due, self.firmware)?;
        let scratch = tempfile::tempdir()
            .map_err(|error| Failure::Trouble(format!("cannot make a folder: {error}")))?;
        let files = self.files(due, scratch.path())?;
        let packed = fs::metadata(&files.package)
            .map_err(|error| Failure::file("read", &files.package, error))?;
        check_package(self.session, due, packed.len())?;
        if due.witness {
            return self.restart(due, files, &mut *way);
        }
        say(&format!("{}: its guests leave, if it has any", due.name));
        empty(self.session, due.board, None)?;
        let end = match self.wait(Duration::MAX, &mut |look| occupied(look, due.board)) {
            Ok(Waited::Complete) => self.restart(due, files, &mut *way),
            Ok(_) => Ok(End::Stopped(format!(
                "interrupted: {} is as it was",
                due.name
            ))),
            Err(failure) => Err(failure),
        };
        let again = refill(self.session, due.board);
        let end = end?;
        again.map(|_| end)
    }

    /// Restarts a board that has no guests, and sees what it comes back with.
    fn restart(&mut self, due: &Due, files: Files, way: &mut dyn Way) -> Result<End, Failure> {
        let name = &due.name;
        let before = life(&self.session.look()?, due.board);
        say(&format!("{name}: starts anew"));
        // A board that is given much hears nothing else for long.
        self.tell((self.tool, LONG_CLAIM))?;
        let until = (self.timeout, self.interrupt);
        if !way.begin(self.session, due, files, until)? {
            return Ok(End::Stopped(format!("interrupted: {name} is as it was")));
        }
        let package = self.package;
        let waited = self.wait(self.timeout, &mut |look| {
            let is_back = match due.witness {
                true => look
                    .report(due.board)
                    .is_some_and(|it| it.status.manifest == package),
                false => is_in_again(look, due.board, before),
            };
            let waits = (!is_back).then(|| format!("{name} is not in the cluster yet"));
            waits.into_iter().collect()
        })?;
        let why = match waited {
            Waited::Complete => match self.session.image(due.board, (0, 0))? {
                Some((image, _)) if !due.witness && image != self.image.id => {
                    return Ok(End::Stopped(format!("{name} came back with its old image")));
                }
                _ => {
                    way.keep(self.session, due)?;
                    say(&format!("{name}: is in the cluster"));
                    return Ok(End::Done);
                }
            },
            Waited::Interrupted(_) => "interrupted".to_string(),
            Waited::TooLong(_) => format!(
                "{name} was not in the cluster {} s after its restart",
                self.timeout.as_secs()
            ),
        };
        say(&format!("{name}: goes back to its old image"));
        self.interrupt.forget();
        way.go_back(self.session, due)?;
        let waited = self.wait(BACK, &mut |look| {
            let waits = !due.witness && !is_in_again(look, due.board, before);
            let waits = waits.then(|| format!("{name} is not back yet"));
            waits.into_iter().collect()
        })?;
        Ok(End::Stopped(match waited {
            Waited::Complete => format!("{why}: it runs its old image again"),
            _ => format!("{why}, and is not back with its old image yet: look at its console"),
        }))
    }

    /// What the board is to start from, in a folder of its own.
    fn files(&self, due: &Due, folder: &Path) -> Result<Files, Failure> {
        let package = folder.join("boot.cpio");
        pack::run(&pack::Arguments {
            cluster: self.reach.cluster.clone(),
            output: package.clone(),
            board: Some(due.name.clone()),
            key: self.reach.key.clone(),
        })?;
        let image = folder.join("hearth.img");
        if !due.witness {
            let written = fs::write(&image, &self.image.bytes);
            written.map_err(|error| Failure::file("write", &image, error))?;
        }
        Ok(Files {
            image: (!due.witness).then_some(image),
            package,
        })
    }

    /// Waits until `left` says that nothing is left, and keeps other tools away meanwhile.
    fn wait(
        &mut self,
        timeout: Duration,
        left: &mut dyn FnMut(&Look) -> Vec<String>,
    ) -> Result<Waited, Failure> {
        let interrupt = self.interrupt;
        wait_for(interrupt, Some(timeout), &mut || {
            match self.session.look() {
                Ok(look) => {
                    self.claim()?;
                    Ok(left(&look))
                }
                Err(Failure::Trouble(trouble)) => {
                    // While the cluster's key is changed, the last board to get the new one ends the former one's time.
                    if let Ok(session) = self.reach.open() {
                        *self.session = session;
                    }
                    Ok(vec![trouble])
                }
                Err(other) => Err(other),
            }
        })
    }

    /// Tells boards now and then that this tool upgrades them.
    fn claim(&mut self) -> Result<(), Failure> {
        if self.claimed.is_some_and(|at| at.elapsed() < CLAIM_AGAIN) {
            return Ok(());
        }
        let claim = (self.tool, CLAIM);
        if self.tell(claim)?.is_some_and(|other| other != self.tool) {
            return Err(somebody_else());
        }
        self.claimed = Some(Instant::now());
        Ok(())
    }

    /// Tells them that it has done.
    pub fn release(&mut self) {
        // Who does not hear it believes it soon.
        let _ = self.tell((self.tool, 0));
    }

    /// Tells all boards; a tool that upgrades them, another one if there is one.
    fn tell(&mut self, claim: (u64, u8)) -> Result<Option<u64>, Failure> {
        let mut found = None;
        for at in 0..self.session.outline.boards.len() {
            // A description has at most 16.
            let told = self.session.image(BoardId(at as u8), claim)?;
            let tool = told.map(|it| it.1).filter(|tool| *tool != 0);
            if tool.is_some_and(|tool| tool != self.tool) {
                return Ok(tool);
            }
            found = found.or(tool);
        }
        Ok(found)
    }
}

/// Which of the boards that are left is next: one that has no guests already, or any, and the leader last.
fn next(look: &Look, left: &[Due]) -> usize {
    let drained = |due: &Due| look.ledger.board(due.board).is_some_and(|it| it.drained);
    let rank = |due: &Due| (look.leader == Some(due.board), !drained(due));
    let ranked = left.iter().enumerate();
    ranked
        .min_by_key(|(at, due)| (rank(due), *at))
        .map_or(0, |it| it.0)
}

/// Which life of a board was let into the cluster last.
fn life(look: &Look, board: BoardId) -> Option<Incarnation> {
    Some(look.ledger.board(board)?.incarnation)
}

/// Whether a board is in the cluster, and answers, in another life than that.
fn is_in_again(look: &Look, board: BoardId, before: Option<Incarnation>) -> bool {
    let known = look.ledger.board(board);
    known.is_some_and(|it| it.tenure.0 != 0 && Some(it.incarnation) != before)
        && look.report(board).is_some()
}
