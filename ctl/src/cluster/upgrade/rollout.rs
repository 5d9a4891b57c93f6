//! Boards on their way to another image, one at a time. Whatever goes wrong with one, it takes guests again before that
//! is told.

use std::fs;
use std::path::Path;
use std::time::Duration;

use cluster_proto::ids::{BoardId, Incarnation};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::Failure;
use hearth_pack as pack;
use lab_clock::Instant;

use super::super::maintain::{end_drain, shutdown_blockers, start_drain};
use super::super::orders::{Waited, wait_for};
use super::super::protect::lack;
use super::super::reach::Target;
use super::super::replicas::resyncing;
use super::super::service::view::{ServiceReports, ServiceStatus, recovering};
use super::super::session::{ClusterView, Session};
use super::due::{self, OutdatedBoard};
use super::loader::{Files, InLab, Loader, say};
use super::sd_card::{BY_HAND, SdCardLoader, check_package};
use crate::image::BoardImage;

/// For how many seconds boards keep other tools from upgrading them, and how often they are told.
const CLAIM: u8 = 30;
const LONG_CLAIM: u8 = 250;
const CLAIM_AGAIN: Duration = Duration::from_secs(8);
/// How long the cluster may take to be well again after a board has come back.
const SETTLE: Duration = Duration::from_secs(120);
/// How long boards may take to bring their copies of volumes and of protected guests up to date, if that is all that is
/// left.
const CATCH_UP: Duration = Duration::from_secs(6 * 3600);
/// How long a board may take to come back with its old image: one that nobody reaches waits for some minutes before it
/// restarts by itself.
const BACK: Duration = Duration::from_secs(420);

/// An upgrade under way.
pub struct Upgrade<'a> {
    pub client: &'a mut Session,
    pub target: &'a Target,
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
    client: &mut Session,
    board: &OutdatedBoard,
    firmware: Option<&Path>,
) -> Result<Box<dyn Loader>, Failure> {
    if let Some(card) = SdCardLoader::find(client, board, firmware)? {
        return Ok(Box::new(card));
    }
    match &client.lab {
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
    pub fn all(
        &mut self,
        boards: &[OutdatedBoard],
        upgraded: &mut Vec<String>,
    ) -> Result<End, Failure> {
        self.claim()?;
        let mut left = boards.to_vec();
        let mut services = Vec::new();
        loop {
            if let End::Stopped(why) = self.settle(&services)? {
                return Ok(End::Stopped(why));
            }
            if left.is_empty() {
                let view = self.client.view();
                view.iter()
                    .flat_map(|it| lack::troubles(it, true))
                    .for_each(|it| say(&it));
                return Ok(End::Done);
            }
            let view = self.client.view()?;
            if !due::troubles(self.client.outline.cluster.as_str(), &view).is_empty() {
                // A witness restarts so quickly that the others may notice it only now.
                continue;
            }
            services = ServiceStatus::all(&view, &ServiceReports::default());
            let next = left.remove(next(&view, &left));
            if let Some(why) = due::stuck(view, std::slice::from_ref(&next)) {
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
    fn settle(&mut self, services: &[ServiceStatus]) -> Result<End, Failure> {
        let cluster = self.client.outline.cluster.to_string();
        let started = Instant::now();
        let waited = loop {
            let waited = self.wait(SETTLE, &mut |view| {
                [due::troubles(&cluster, view), recovering(services, view)].concat()
            })?;
            let Waited::TimedOut(troubles) = &waited else {
                break waited;
            };
            let view = self.client.view()?;
            let mut copies = resyncing(&view);
            copies.extend(lack::troubles(&view, false));
            let is_all = troubles.iter().all(|trouble| copies.contains(trouble));
            if !is_all || started.elapsed() >= CATCH_UP {
                break waited;
            }
        };
        Ok(match waited {
            Waited::Complete => End::Done,
            Waited::Cancelled(_) => End::Stopped("interrupted".into()),
            Waited::TimedOut(troubles) => {
                End::Stopped(format!("the cluster is not well: {}", troubles.join("; ")))
            }
        })
    }

    fn one(&mut self, due: &OutdatedBoard) -> Result<End, Failure> {
        let mut way = way_to(self.client, due, self.firmware)?;
        let scratch = tempfile::tempdir()
            .map_err(|error| Failure::Trouble(format!("cannot make a folder: {error}")))?;
        let files = self.files(due, scratch.path())?;
        let packed = fs::metadata(&files.package)
            .map_err(|error| Failure::file("read", &files.package, error))?;
        check_package(self.client, due, packed.len())?;
        if due.witness {
            return self.restart(due, files, &mut *way);
        }
        say(&format!("{}: its guests leave, if it has any", due.name));
        start_drain(self.client, due.board, None)?;
        let end = match self.wait(Duration::MAX, &mut |view| {
            shutdown_blockers(view, due.board)
        }) {
            Ok(Waited::Complete) => self.restart(due, files, &mut *way),
            Ok(_) => Ok(End::Stopped(format!(
                "interrupted: {} is as it was",
                due.name
            ))),
            Err(failure) => Err(failure),
        };
        let again = end_drain(self.client, due.board);
        let end = end?;
        again.map(|_| end)
    }

    /// Restarts a board that has no guests, and sees what it comes back with.
    fn restart(
        &mut self,
        due: &OutdatedBoard,
        files: Files,
        way: &mut dyn Loader,
    ) -> Result<End, Failure> {
        let name = &due.name;
        let before = life(&self.client.view()?, due.board);
        say(&format!("{name}: starts anew"));
        // A board that is given much hears nothing else for long.
        self.tell((self.tool, LONG_CLAIM))?;
        let until = (self.timeout, self.interrupt);
        if !way.begin(self.client, due, files, until)? {
            return Ok(End::Stopped(format!("interrupted: {name} is as it was")));
        }
        let package = self.package;
        let waited = self.wait(self.timeout, &mut |view| {
            let is_back = match due.witness {
                true => view
                    .report(due.board)
                    .is_some_and(|it| it.status.manifest == package),
                false => is_in_again(view, due.board, before),
            };
            let waits = (!is_back).then(|| format!("{name} is not in the cluster yet"));
            waits.into_iter().collect()
        })?;
        let why = match waited {
            Waited::Complete => match self.client.image(due.board, (0, 0))? {
                Some((image, _)) if !due.witness && image != self.image.id => {
                    return Ok(End::Stopped(format!("{name} came back with its old image")));
                }
                _ => {
                    way.keep(self.client, due)?;
                    say(&format!("{name}: is in the cluster"));
                    return Ok(End::Done);
                }
            },
            Waited::Cancelled(_) => "interrupted".to_string(),
            Waited::TimedOut(_) => format!(
                "{name} was not in the cluster {} s after its restart",
                self.timeout.as_secs()
            ),
        };
        say(&format!("{name}: goes back to its old image"));
        self.interrupt.forget();
        way.go_back(self.client, due)?;
        let waited = self.wait(BACK, &mut |view| {
            let waits = !due.witness && !is_in_again(view, due.board, before);
            let waits = waits.then(|| format!("{name} is not back yet"));
            waits.into_iter().collect()
        })?;
        Ok(End::Stopped(match waited {
            Waited::Complete => format!("{why}: it runs its old image again"),
            _ => format!("{why}, and is not back with its old image yet: look at its console"),
        }))
    }

    /// What the board is to start from, in a folder of its own.
    fn files(&self, due: &OutdatedBoard, folder: &Path) -> Result<Files, Failure> {
        let package = folder.join("boot.cpio");
        pack::run(&pack::Arguments {
            cluster: self.target.cluster.clone(),
            output: package.clone(),
            board: Some(due.name.clone()),
            key: self.target.key.clone(),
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
        left: &mut dyn FnMut(&ClusterView) -> Vec<String>,
    ) -> Result<Waited, Failure> {
        let interrupt = self.interrupt;
        wait_for(interrupt, Some(timeout), &mut || {
            match self.client.view() {
                Ok(view) => {
                    self.claim()?;
                    Ok(left(&view))
                }
                Err(Failure::Trouble(trouble)) => {
                    // While the cluster's key is changed, the last board to get the new one ends the former one's time.
                    if let Ok(client) = self.target.connect() {
                        *self.client = client;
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
        for at in 0..self.client.outline.boards.len() {
            // A description has at most 16.
            let reported = self.client.image(BoardId(at as u8), claim)?;
            let tool = reported.map(|it| it.1).filter(|tool| *tool != 0);
            if tool.is_some_and(|tool| tool != self.tool) {
                return Ok(tool);
            }
            found = found.or(tool);
        }
        Ok(found)
    }
}

/// Which of the boards that are left is next: one that has no guests already, or any, and the leader last.
fn next(view: &ClusterView, left: &[OutdatedBoard]) -> usize {
    let drained = |due: &OutdatedBoard| view.state.board(due.board).is_some_and(|it| it.drained);
    let rank = |due: &OutdatedBoard| (view.leader == Some(due.board), !drained(due));
    let ranked = left.iter().enumerate();
    ranked
        .min_by_key(|(at, due)| (rank(due), *at))
        .map_or(0, |it| it.0)
}

/// Which life of a board was let into the cluster last.
fn life(view: &ClusterView, board: BoardId) -> Option<Incarnation> {
    Some(view.state.board(board)?.incarnation)
}

/// Whether a board is in the cluster, and answers, in another life than that.
fn is_in_again(view: &ClusterView, board: BoardId, before: Option<Incarnation>) -> bool {
    let known = view.state.board(board);
    known.is_some_and(|it| it.tenure.0 != 0 && Some(it.incarnation) != before)
        && view.report(board).is_some()
}
