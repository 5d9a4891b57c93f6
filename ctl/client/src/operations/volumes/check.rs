//! Checks a volume: compares the replicas of a running guest, and then scrubs each copy that is in a pool. The boards
//! do the work, and repair every block for which a checksum shows which copy is right.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::Phase;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::block_repair::repair_from_copies;
use super::disks::{attachments, disk, disks, expected_boards, name_list, volume_name};
use super::scrub::{SILENCE_TIMEOUT, ScrubResult, scrub};
use super::task::{is_over, new_job_id};
use crate::cluster::wait::{DISK_WAIT, POLL_INTERVAL};
use crate::cluster::words::listed;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::loss::{Loss, LossKind, VolumeSize};
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Result, Wait};

/// Asks to scrub a volume, and to compare the copies of all replicated volumes of its guest if that runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckRequest {
    /// The volume's name.
    pub name: String,
    /// Also overwrite differing blocks of which no checksum shows the right one, with those on the guest's board.
    #[serde(default)]
    pub repair: bool,
    /// How long to wait for the result. The board logs it in any case.
    #[serde(default = "crate::plan::planned::wait_unlimited")]
    pub wait: Wait,
}

/// What a check has found.
#[derive(Default, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CheckReport {
    /// The guest's name; empty if the volume has none.
    pub guest: String,
    /// Its replicated volumes, which are compared together.
    pub volumes: Vec<String>,
    /// The board that has compared the copies; empty if they were only scrubbed.
    pub board: String,
    /// The boards of the other in-sync copies.
    pub other_boards: Vec<String>,
    /// The boards on which recoverable blocks differed. `board` is among them if its own copy was repaired.
    pub differing_on: Vec<String>,
    /// The total size of the volumes.
    pub bytes: u64,
    /// The number of 4 KiB blocks that differed.
    pub differing_blocks: u32,
    /// How many of them were repaired from a copy that passes the checksum.
    pub right_blocks: u32,
    /// How many of them fail the checksum in every copy, and stay as they are.
    pub wrong_blocks: u32,
    /// True if the rest, which has no checksums, was overwritten with the copy on `board`.
    #[serde(rename = "mended")]
    pub repaired: bool,
    /// The number of 64 KiB segments with a block that `board` cannot read and no other copy has.
    pub unreadable_pieces: u32,
    /// What the boards with a pool have found in their copies afterwards.
    #[serde(default)]
    pub scrubs: Vec<ScrubResult>,
    /// True if a board is still at work, so that the counts are incomplete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
}

impl CheckReport {
    /// True if any block differed or could not be read, even if it is repaired now.
    pub fn found_damage(&self) -> bool {
        self.differing_blocks != 0
            || self.unreadable_pieces != 0
            || self.scrubs.iter().any(|it| it.bad_blocks != 0)
    }
}

/// Plans a check.
///
/// # Errors
/// No pool has the volume, and it is not replicated or its guest does not run.
pub fn plan_check(client: &mut Client, request: &CheckRequest) -> Result<Planned<CheckRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<CheckRequest> => CheckReport);

impl Request for CheckRequest {
    type Found = Check;
    type Output = CheckReport;

    fn check(&self, client: &mut Client) -> Result<(Effects, Check)> {
        let (check, mut effects) = (Check::new(client, self)?, Effects::default());
        if let Some(Comparer { report, losses, .. }) = &check.comparer {
            let (volumes, size) = (listed(&report.volumes, "and"), Size(report.bytes));
            let step = format!("{} compares the copies of {volumes} ({size})", report.board);
            effects = Effects::step(step).losing_in(&check.view, losses.clone());
        }
        let pools = name_list(&check.view, &check.pools).into_iter();
        effects
            .steps
            .extend(pools.map(|board| text!("{board} scrubs {}", check.name)));
        Ok((effects, check))
    }

    fn run(&self, client: &mut Client, found: Check, _: &Effects) -> Result<CheckReport> {
        let Check {
            view,
            name,
            bytes,
            pools,
            unscrubbed,
            comparer,
        } = found;
        let (wait, started) = (self.wait, client.stopwatch());
        let report = match comparer {
            Some(comparer) => self.compare_across_moves(client, comparer, view.clone()),
            None => {
                client.notes(name_list(&view, &unscrubbed).iter().map(|it| {
                    format!(
                        "the copy on {it} is not checked: \
                         that board does not answer, or has no pool"
                    )
                }));
                Ok(CheckReport {
                    guest: attachments(&view, &name)
                        .next()
                        .map(|it| view.guest_name(it.guest))
                        .unwrap_or_default(),
                    volumes: vec![name.to_string()],
                    bytes,
                    ..CheckReport::default()
                })
            }
        };
        // Copies that are out of sync cannot be compared, but each is still worth a scrub.
        if report.as_ref().is_err_and(|it| it.code != Code::Conflict) {
            return report;
        }
        let scrubs = scrub(client, &view, &name, &pools, wait, &started)?;
        if scrubs.iter().any(|it| it.bad_blocks > 0 && !it.pending)
            && let blocks @ 1.. = repair_from_copies(client, &name, &pools)?
        {
            client.note(format!(
                "{} KiB of {name} are repaired from other copies",
                4 * blocks
            ));
        }
        let report = report.inspect_err(|_| client.notes(scrubs.iter().map(ScrubResult::text)))?;
        Ok(CheckReport {
            pending: report.pending || scrubs.iter().any(|it| it.pending),
            scrubs,
            ..report
        })
    }
}

impl CheckRequest {
    /// Compares the copies, and starts again on the guest's new board if a migration interrupts that. A repair does
    /// not, since its plan has named the board whose blocks win.
    fn compare_across_moves(
        &self,
        client: &mut Client,
        mut comparer: Comparer,
        mut view: ClusterView,
    ) -> Result<CheckReport> {
        let (guest, mut deadline) = (comparer.guest, None);
        loop {
            let interruption = match comparer.compare(client, &view, self.wait) {
                Err(error) if error.code == Code::Conflict && !self.repair => error,
                result => return result,
            };
            let is_late = deadline
                .get_or_insert_with(|| client.deadline(DISK_WAIT))
                .has_passed();
            if is_late || client.pause(POLL_INTERVAL) {
                return Err(interruption);
            }
            view = client.view()?;
            if !view.state.lagging(guest).is_empty() {
                return Err(interruption);
            }
            comparer = Comparer::new(client, &view, self)?;
        }
    }
}

pub(crate) struct Check {
    view: ClusterView,
    name: VolumeName,
    bytes: u64,
    /// The boards that scrub their copies.
    pools: Vec<BoardId>,
    /// The other boards that should have a copy.
    unscrubbed: Vec<BoardId>,
    comparer: Option<Comparer>,
}

impl Check {
    fn new(client: &mut Client, request: &CheckRequest) -> Result<Self> {
        let (name, view) = (volume_name(&request.name)?, client.view()?);
        let mut unscrubbed = expected_boards(&view.state, name.as_str());
        let (mut pools, mut bytes) = (Vec::new(), 0);
        for (board, disk) in disks(client, &view, &unscrubbed)? {
            if let Some(volume) = disk.volume(&name) {
                pools.push(board);
                bytes = volume.bytes;
            }
        }
        unscrubbed.retain(|it| !pools.contains(it));
        let comparer = match Comparer::new(client, &view, request) {
            Err(why)
                if matches!(why.code, Code::NotFound | Code::Conflict)
                    && !pools.is_empty()
                    && !request.repair =>
            {
                None
            }
            other => Some(other?),
        };
        Ok(Self {
            view,
            name,
            bytes,
            pools,
            unscrubbed,
            comparer,
        })
    }
}

struct Comparer {
    guest: GuestId,
    owner: BoardId,
    /// The answer, still without findings.
    report: CheckReport,
    losses: Vec<Loss>,
}

impl Comparer {
    fn new(client: &mut Client, view: &ClusterView, request: &CheckRequest) -> Result<Self> {
        let (name, state) = (&request.name, &view.state);
        let has_volume = |id| state.replicated(id).any(|it| it.name == name.as_str());
        let Some((guest, _, entry)) = state.guests().find(|it| has_volume(it.0)) else {
            return Err(Code::NotFound.error(format!(
                "no guest has a volume {name} on several boards: there is \
                 nothing to compare it with"
            )));
        };
        let (guest_name, owner) = (view.guest_name(guest), entry.owner);
        if entry.phase != Phase::Running {
            return Err(Code::Conflict.error(text!(
                "{guest_name} does not run, and only the board that runs it can compare: {}",
                view.start_advice(guest)
            )));
        }
        let volumes: Vec<_> = state
            .replicated(guest)
            .map(|it| it.name.to_string())
            .collect();
        let on_disk = disk(client, view, owner)?
            .into_iter()
            .flat_map(|it| it.volumes);
        let sizes: Vec<_> = on_disk
            .filter(|it| volumes.contains(&it.name))
            .map(|it| VolumeSize {
                name: it.name,
                bytes: Some(it.bytes),
            })
            .collect();
        let report = CheckReport {
            guest: guest_name,
            volumes,
            board: view.board_name(owner),
            other_boards: state
                .in_sync(guest)
                .without(owner)
                .iter()
                .map(|it| view.board_name(it))
                .collect(),
            bytes: sizes.iter().filter_map(|it| it.bytes).sum(),
            repaired: request.repair,
            ..CheckReport::default()
        };
        let loss = |other: &String| {
            let text = format!(
                "blocks on {other} that differ are overwritten with those on {}, even if they pass their checksums",
                report.board
            );
            Loss::new(LossKind::Replica, &report.guest, text)
                .on(other)
                .of(&sizes)
        };
        let losses = report
            .other_boards
            .iter()
            .filter(|_| request.repair)
            .map(loss)
            .collect();
        Ok(Self {
            guest,
            owner,
            report,
            losses,
        })
    }

    fn compare(self, client: &mut Client, view: &ClusterView, wait: Wait) -> Result<CheckReport> {
        for board in view.state.lagging(self.guest).iter() {
            client.note(format!(
                "the copy on {} is not in sync, and is not compared",
                view.board_name(board)
            ));
        }
        let found = self.run(client, wait)?;
        Ok(CheckReport {
            differing_on: found
                .differing_on
                .iter()
                .map(|it| view.board_name(it))
                .collect(),
            differing_blocks: found.differing,
            right_blocks: found.right,
            wrong_blocks: found.wrong,
            unreadable_pieces: found.unreadable,
            pending: found.done != Comparison::DONE,
            ..self.report
        })
    }

    /// Starts the comparison, and returns its state when it is complete or `wait` is over.
    fn run(&self, client: &mut Client, wait: Wait) -> Result<Comparison> {
        let CheckReport {
            guest,
            board,
            volumes,
            bytes,
            ..
        } = &self.report;
        let id = new_job_id()?;
        let request = ServiceMessage::Compare {
            guest: self.guest,
            id,
            mends: self.report.repaired,
        };
        let meter = client.meter(format!("comparing {}", volumes.join(", ")));
        let (started, mut last_reply) = (client.stopwatch(), client.stopwatch());
        loop {
            let reply = client.query(self.owner, &request, |reply| match reply {
                ServiceMessage::Compared { id: of, state } if of == id => Some(state),
                _ => None,
            })?;
            match reply {
                Some(Some(state)) if state.done == Comparison::DONE => return Ok(state),
                Some(Some(state)) if !state.is_broken => {
                    if is_over(wait, &started) {
                        return Ok(state);
                    }
                    last_reply = client.stopwatch();
                    let done = u64::from(state.done);
                    meter.show(done / 10, bytes / 1000 * done);
                }
                Some(_) => return Err(Code::Conflict.error(text!(
                    "the copies are not in sync (see `hearth why {guest}`). Try again when they are"
                ))),
                None if last_reply.elapsed() > SILENCE_TIMEOUT => {
                    return Err(Code::Unreachable.error(format!("{board} does not answer")));
                }
                None => {}
            }
            if client.pause(POLL_INTERVAL) {
                return Err(Code::Cancelled.error(format!(
                    "stopped waiting: {board} continues, and logs what it finds"
                )));
            }
        }
    }
}
