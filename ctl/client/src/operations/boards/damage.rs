//! Damage that boards have found on their disks.

use std::fmt;

use cluster_proto::ids::{BoardId, GuestId, Micros};
use cluster_proto::replication::BLOCK;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::damage::{DamagePage, Finding, MAX_FINDINGS, Outcome, Subject};
use cluster_proto::state::types::VolumeKind;
use cluster_proto::wire::codec::whole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;
use storage::dataset_info::LABEL_BYTES;

use super::load::reporting_boards;
use crate::base::clock::rfc3339;
use crate::base::ids::TroubleId;
use crate::base::ids::identifiers;
use crate::base::trouble::Trouble;
use crate::operations::replicas::names_of;
use crate::{Client, ClusterView, Result, Text};

identifiers! {
    /// What is damaged.
    DamageSubject from Subject {
        Blocks = "blocks",
        TableCopy = "table_copy",
        Table = "table",
        Journal = "journal",
    }
}

identifiers! {
    /// What has become of damage.
    DamageOutcome from Outcome {
        Unrepaired = "unrepaired",
        Repaired = "repaired",
        /// The data was overwritten or removed.
        Superseded = "superseded",
    }
}

/// `status` names this many unrepaired findings of a board, and counts the rest.
const MAX_LISTED: usize = 3;

/// What one board has found since it booted. A block, a table copy and the journal count as one each.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BoardDamage {
    /// All that was found.
    pub found: u64,
    /// The part of it that was repaired.
    pub repaired: u64,
    /// What is still damaged.
    pub unrepaired: u64,
    /// The part of `unrepaired` that the board had no room to list.
    pub unlisted: u64,
    /// The findings that the board remembers, the oldest first.
    pub findings: Vec<Damage>,
}

/// One finding.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Damage {
    /// `blocks`, `table_copy`, `table` or `journal`.
    pub subject: DamageSubject,
    /// `unrepaired`, `repaired` or `superseded`.
    pub outcome: DamageOutcome,
    /// The guest whose volume it is.
    pub guest: Option<String>,
    /// The volume, if blocks are damaged.
    pub volume: Option<String>,
    /// Where the blocks start in the volume, in bytes.
    pub offset: Option<u64>,
    /// Their length in bytes.
    pub bytes: Option<u64>,
    /// When it came to its outcome, in UTC.
    pub time: String,
    /// The same in milliseconds since 1970.
    pub unix_ms: u64,
    /// The board whose disk it is.
    pub board: String,
    /// Whether other boards have a copy of the volume.
    pub replicated: bool,
    /// The number of damaged blocks, or 1 for other subjects.
    pub count: u64,
    /// The finding's number on its board.
    #[serde(skip)]
    pub(crate) number: u64,
    /// Its time by the board's clock, which is the same in every answer.
    #[serde(skip)]
    pub(crate) on_board: Micros,
    #[serde(skip)]
    has_backup: bool,
}

impl Damage {
    /// `now` is the board's clock when it answered.
    fn new(
        view: &ClusterView,
        board: BoardId,
        finding: Finding,
        now: Micros,
        unix_ms: u64,
    ) -> Self {
        let state = &view.state;
        let mut volumes = state.volumes();
        // A snapshot is listed as `VOLUME@NAME`.
        let name = finding.volume.split('@').next().unwrap_or_default();
        let known = volumes.find(|it| it.name == name && state.boards_of(it).has(board));
        let is_blocks = finding.subject == Subject::Blocks;
        let bytes = |blocks: u64| is_blocks.then(|| blocks.saturating_mul(BLOCK as u64));
        let at = unix_ms.saturating_sub(now.since(finding.at).0 / 1_000);
        Self {
            subject: finding.subject.into(),
            outcome: finding.outcome.into(),
            guest: known.map(|it| view.guest_name(it.guest)),
            volume: is_blocks.then(|| finding.volume.to_string()),
            offset: bytes(finding.first),
            bytes: bytes(finding.count),
            time: rfc3339(at),
            unix_ms: at,
            board: view.board_name(board),
            replicated: known.is_some_and(|it| it.kind == VolumeKind::Replicated),
            count: finding.count,
            number: finding.number.into(),
            on_board: finding.at,
            has_backup: known.is_some_and(|it| state.backup_record(it.guest).succeeded_at != 0),
        }
    }

    /// Whether it is still there.
    pub fn is_unrepaired(&self) -> bool {
        self.outcome == DamageOutcome::Unrepaired
    }

    /// What is damaged, such as `4 KiB at byte 163840 of volume data`.
    pub fn location(&self) -> String {
        match self.subject {
            DamageSubject::Blocks => format!(
                "{} KiB at byte {} of volume {}",
                self.bytes.unwrap_or(0) >> 10,
                self.offset.unwrap_or(0),
                self.volume.as_deref().unwrap_or_default()
            ),
            DamageSubject::TableCopy => {
                "one copy of the volume table or of its pool's metadata".into()
            }
            DamageSubject::Table => "the volume table".into(),
            DamageSubject::Journal => "the journal".into(),
            DamageSubject::Unknown => "its disk".into(),
        }
    }

    /// What to do about it while it is unrepaired.
    fn advice(&self) -> Text {
        match self.subject {
            DamageSubject::Blocks => self.advice_for_blocks(),
            DamageSubject::TableCopy => "the other copy is in use; replace the disk".into(),
            DamageSubject::Table => {
                text!(
                    "the board uses none of its volumes; switch it off and see `hearth volume \
             repair-table --help`, or replace the disk"
                )
            }
            DamageSubject::Journal => {
                "the board forgets its votes when it reboots; replace the disk".into()
            }
            DamageSubject::Unknown => "replace the disk".into(),
        }
    }

    fn advice_for_blocks(&self) -> Text {
        let (listed, board) = (self.volume.as_deref().unwrap_or_default(), &self.board);
        let (volume, snapshot) = listed
            .split_once('@')
            .map_or((listed, None), |it| (it.0, Some(it.1)));
        let last_resort = match (self.guest.as_deref(), snapshot) {
            (_, Some(template)) if volume.is_empty() => text!(
                "the template is damaged: `hearth image delete {template}` removes it, and `hearth image add {template} \
                 FILE` adds it again"
            ),
            _ if VolumeName::new(volume).is_none() => return "replace the disk".into(),
            // The board has had to cut the name short.
            (Some(guest), Some(_)) if listed.len() == LABEL_BYTES => {
                text!("delete that snapshot (`hearth guest snapshot {guest} --list`)")
            }
            (Some(guest), Some(snapshot)) => text!(
                "the damage is in a snapshot, which `hearth guest snapshot {guest} {snapshot} --delete` deletes"
            ),
            (Some(guest), None) if self.has_backup => {
                text!("`hearth backup restore {guest}` returns to the last backup")
            }
            (Some(guest), None) => text!(
                "{guest} gets an error there until it overwrites that. To save the rest, run `hearth guest stop {guest} \
                 --wait`, and then `hearth volume export {volume} FILE --salvage`"
            ),
            (None, _) => text!(
                "no guest has the volume: `hearth volume export {volume} FILE --salvage --board {board}` saves the \
                 rest, and `hearth volume remove {volume} --board {board}` removes it"
            ),
        };
        match self.replicated {
            true => text!(
                "`hearth volume check {volume}` repairs it if another copy is good; otherwise {last_resort}"
            ),
            false => text!("there is no other copy; {last_resort}"),
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} found damage to {}", self.board, self.location())?;
        if let Some(guest) = &self.guest {
            write!(f, " (guest {guest})")?;
        }
        f.write_str(match (self.outcome, self.subject) {
            (DamageOutcome::Unrepaired, _) => ", which is not repaired",
            (DamageOutcome::Repaired, DamageSubject::Journal) => ", and started a new one",
            (DamageOutcome::Repaired, _) => ", and repaired it",
            (DamageOutcome::Superseded, _) => ", which has since been overwritten or removed",
            (DamageOutcome::Unknown, _) => "",
        })
    }
}

/// What a board has found; `None` if it does not answer.
pub fn ask(client: &mut Client, view: &ClusterView, board: BoardId) -> Result<Option<BoardDamage>> {
    if !view.answers(board) {
        return Ok(None);
    }
    let mut damage: Option<BoardDamage> = None;
    let mut from = 0;
    // A board that keeps finding damage must not keep the tool reading.
    for _ in 0..MAX_FINDINGS {
        let page = client.query(
            board,
            &ServiceMessage::AskDamage { from },
            |message| match message {
                ServiceMessage::Damage { from: of, page } if of == from => {
                    whole::<DamagePage>(page).ok()
                }
                _ => None,
            },
        )?;
        let Some(page) = page else { break };
        damage
            .get_or_insert_default()
            .add(view, board, &page, client.unix_ms());
        match page.findings.last() {
            Some(last) if page.has_more => from = last.number.saturating_add(1),
            _ => break,
        }
    }
    Ok(damage)
}

/// What all boards that answer have found.
pub(crate) fn ask_all(
    client: &mut Client,
    view: &ClusterView,
) -> Result<Vec<(BoardId, BoardDamage)>> {
    let mut all = Vec::new();
    for board in reporting_boards(view) {
        all.extend(ask(client, view, board)?.map(|damage| (board, damage)));
    }
    Ok(all)
}

/// The unrepaired damage to a guest's volumes and what to do about it, a line each.
pub(crate) fn of_guest(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
) -> Result<Vec<Text>> {
    if names_of(&view.state, guest).is_empty() {
        return Ok(Vec::new());
    }
    let name = Some(view.guest_name(guest));
    let findings = ask_all(client, view)?
        .into_iter()
        .flat_map(|it| it.1.findings);
    let its = findings.filter(|it| it.is_unrepaired() && it.guest == name);
    Ok(its
        .take(MAX_LISTED)
        .map(|it| text!("{it}: {}", it.advice()))
        .collect())
}

impl BoardDamage {
    fn add(&mut self, view: &ClusterView, board: BoardId, page: &DamagePage, unix_ms: u64) {
        let findings = page.findings.iter().cloned();
        self.findings
            .extend(findings.map(|it| Damage::new(view, board, it, page.now, unix_ms)));
        let totals = page.totals;
        (self.found, self.repaired, self.unlisted) =
            (totals.found, totals.repaired, totals.unlisted);
        let unrepaired = self.findings.iter().filter(|it| it.is_unrepaired());
        self.unrepaired = unrepaired.fold(self.unlisted, |sum, it| sum.saturating_add(it.count));
    }

    /// Describes the unrepaired damage, and what to do about it.
    pub(crate) fn troubles(&self, board: &str) -> Vec<Trouble> {
        let unrepaired: Vec<_> = self
            .findings
            .iter()
            .filter(|it| it.is_unrepaired())
            .collect();
        let shown = unrepaired.iter().take(MAX_LISTED);
        let mut lines: Vec<_> = shown
            .map(|it| Trouble {
                volume: it.volume.clone(),
                ..TroubleId::DiskDamage.with(text!("{it}: {}", it.advice()))
            })
            .collect();
        if unrepaired.len() > MAX_LISTED {
            let all = unrepaired.len();
            lines.push(TroubleId::DiskDamage.with(text!(
                "{board} has unrepaired damage in {all} places: `hearth events` lists them"
            )));
        }
        if self.unlisted > 0 {
            lines.push(TroubleId::DiskDamage.with(format!(
                "{board} found more damage than it can list, and reports that until it reboots: replace its disk"
            )));
        }
        lines
    }
}
