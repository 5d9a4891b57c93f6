//! Refuses a conversion that would lose something, or could not end with a running cluster.

use cluster_proto::encryption::Support;
use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::sd_card::CardStep;
use hearth_convert::client::{Disk, DiskFormat, Obstacle};
use hearth_pack::Size;

use super::Conversion;
use super::survey::Survey;
use crate::cluster::words::missing_seed;
use crate::operations::boards::alerts;
use crate::operations::lock;
use crate::operations::replicas::board_names;
use crate::plan::executor::refusal;
use crate::workflows::upgrade::claim::{already_claimed, running_image};
use crate::workflows::upgrade::founding::{check_voters, lost_by_founding};
use crate::workflows::upgrade::sd_card::request_step;
use crate::workflows::upgrade::{UpgradeHost, UpgradeRequest};
use crate::workflows::{kept_config, server_guest};
use crate::{Client, Code, Error, Phrase, Result};

static BY_HAND: Phrase = Phrase::new(|| {
    text!(
        "Shut the cluster down with its own release's tool, and run `hearth flash --update` on every SD \
     card, or `hearth up` in a lab"
    )
});

/// Refuses if a board has greeted the `earlier` client, and has told it nothing more.
pub fn refuse_unreachable_release(earlier: &Client, survey: &Survey) -> Result<()> {
    // Such a board does not keep a running cluster from its rolling upgrade.
    for board in survey.silent.iter().filter(|_| !survey.has_leader()) {
        let name = earlier.board_name(board);
        let why = match earlier.encryption_support(board) {
            None => continue,
            Some(Support::LacksEntropy) if earlier.outline.encrypt => {
                text!(
                    "{name} runs a release before 0.3.0, or cannot encrypt. {}",
                    missing_seed(&name)
                )
            }
            Some(_) => text!(
                "{name} runs a release before 0.3.0. Upgrade it to 0.3.0 first. Or: {BY_HAND}"
            ),
        };
        return Err(refusal(Code::Unsupported, why));
    }
    Ok(())
}

impl Conversion {
    /// Makes all checks, and notes what they find out about the boards' disks.
    pub(super) fn check(
        &mut self,
        client: &mut Client,
        request: &UpgradeRequest,
        host: &dyn UpgradeHost,
    ) -> Result<()> {
        if self.survey.has_leader() && self.survey.has_earlier_leader {
            let names = board_names(&self.view, self.survey.earlier);
            let why = format!(
                "a second cluster runs with 0.3.0 on {names}. Save what you need from it with that release's tool, \
                 and bring those boards back one at a time"
            );
            return Err(refusal(Code::Conflict, why));
        }
        if request.board.is_some() && !self.survey.has_leader() {
            let why = "boards of 0.3.0 are upgraded all at once. Leave --board out";
            return Err(refusal(Code::InvalidRequest, why));
        }
        if self.view.leader.is_some() && self.view.state.is_shutting_down() {
            let why = "the cluster is shutting down. Repeat the command when it is back";
            return Err(refusal(Code::Busy, why));
        }
        self.check_configuration(client)?;
        self.check_absent()?;
        for board in self.hosts(self.survey.earlier).iter() {
            self.check_sd_card(board, host)?;
            self.check_disk(board)?;
        }
        self.check_journals()
    }

    fn check_configuration(&mut self, client: &mut Client) -> Result<()> {
        let state = &self.view.state;
        let is_led = self.survey.has_leader();
        let boards = match is_led {
            true => self.participants(),
            false => state.board_set() | self.wanted.board_set(),
        };
        for board in boards.iter() {
            let names = [state, &self.wanted].map(|it| it.board(board).map(|it| &it.name));
            if let Some(name) = names[0].or(names[1]).filter(|_| names[0] != names[1]) {
                let tool = if is_led {
                    ""
                } else {
                    " with the tool of 0.3.0"
                };
                let why = text!(
                    "the cluster and its configuration differ about {name}. Run `hearth apply`{tool} first"
                );
                return Err(refusal(Code::Conflict, why));
            }
        }
        check_voters(state, &self.configuration, &self.wanted)?;
        lock::refuse_if_lost(&client.config().path, &self.view, &self.wanted)?;
        server_guest::refuse_unencrypted_upgrade(client, &self.view)?;
        match (is_led, self.hosts(self.survey.earlier).is_empty()) {
            (_, true) => Ok(()),
            (true, false) => kept_config::check_current(client, &self.view),
            // Past the point of no return, a refusal would only keep the guests off.
            (false, false) if self.survey.is_state_converted() => Ok(()),
            (false, false) => {
                kept_config::check_current(&mut self.earlier, &self.view).map_err(|error| {
                    error.map_message(|why| {
                        text!("{why}. Until the upgrade, other commands need the tool of 0.3.0")
                    })
                })
            }
        }
    }

    /// Every committed entry has to be on a board that takes part, and the others must not be able to run guests.
    fn check_absent(&self) -> Result<()> {
        let absent = self.absent();
        let running: BoardSet = absent.iter().filter(|it| self.view.is_heard(*it)).collect();
        let why = if !running.is_empty() {
            format!(
                "other boards hear {0}, but this machine does not. Make {0} reachable, or switch it off",
                board_names(&self.view, running)
            )
        } else if self.is_quorum(absent) {
            format!(
                "the cluster state may be only on {}, which does not answer. Switch it on. If it is converting its \
                 disk, wait for that",
                board_names(&self.view, absent)
            )
        } else {
            return Ok(());
        };
        Err(refusal(Code::Conflict, why))
    }

    fn check_sd_card(&mut self, board: BoardId, host: &dyn UpgradeHost) -> Result<()> {
        let name = self.view.board_name(board);
        let card = request_step(&mut self.earlier, board, CardStep::Look)?;
        let card = card.ok_or_else(|| stopped_answering(&name))?;
        let why = if card.sectors == 0 {
            text!("does not boot from an SD card of `hearth flash`")
        } else if !card.can_try {
            "has a loader (EEPROM) from before October 2022, which cannot try another image".into()
        } else if card.on_trial
            || running_image(&mut self.earlier, board)?.is_some_and(|it| it.claimant.is_some())
        {
            return Err(already_claimed());
        } else {
            return host.check_package(self.configuration.images.total_bytes());
        };
        let why = text!(
            "{name} runs 0.3.0 and {why}, so it cannot be upgraded over the network. {BY_HAND}"
        );
        Err(refusal(Code::Unsupported, why))
    }

    fn check_disk(&mut self, board: BoardId) -> Result<()> {
        let name = self.view.board_name(board);
        let disk =
            (self.earlier).query_reliably(
                board,
                &ServiceMessage::AskDisk {},
                |reply| match reply {
                    ServiceMessage::Disk { report } => Disk::read(report).ok(),
                    _ => None,
                },
            )?;
        let alerts = alerts::ask(&mut self.earlier, board, &name)?;
        let (disk, alerts) = disk.zip(alerts).ok_or_else(|| stopped_answering(&name))?;
        let has_extents = disk.format == DiskFormat::Extents;
        if let Some(obstacle) = disk.obstacle.filter(|_| has_extents) {
            let why = text!(
                "the extents on the disk of {name} cannot be converted in place: {}. Switch {name} off, and run \
                 `hearth volume convert DISK` (docs/reference/extents.md)",
                obstacle_text(obstacle, Size(disk.needed_bytes))
            );
            return Err(refusal(Code::Conflict, why));
        }
        let has_failed = (alerts.iter())
            .any(|it| it.is_disk_lost() || it.kind == "journal" && it.cleared.is_none());
        self.with_journal
            .set(board, disk.format != DiskFormat::None && !has_failed);
        self.with_extents.set(board, has_extents);
        Ok(())
    }

    /// Without any journal, the restart founds the cluster again from its configuration.
    fn check_journals(&self) -> Result<()> {
        let mut remembering = self.with_journal | self.earlier_witnesses();
        // While 0.3.0 goes on, the boards that have left it fall behind.
        if !self.survey.has_earlier_leader {
            remembering =
                remembering | self.survey.awaiting_return() | self.survey.standing_aside();
        }
        let state = &self.view.state;
        if self.survey.has_leader() || !(remembering & state.membership.boards()).is_empty() {
            return Ok(());
        }
        let lost = lost_by_founding(state, &self.configuration, &self.wanted);
        if lost.is_empty() {
            return Ok(());
        }
        let why = text!(
            "no voter has a journal that works, so the cluster would be founded again without {lost}. Add what you \
             want to keep to the configuration, or add a witness, and run `hearth apply` with the tool of 0.3.0"
        );
        Err(refusal(Code::Conflict, why))
    }
}

fn stopped_answering(name: &str) -> Error {
    refusal(
        Code::Unreachable,
        format!("{name} has stopped answering. Repeat the command"),
    )
}

fn obstacle_text(obstacle: Obstacle, needed: Size) -> String {
    match obstacle {
        Obstacle::TooSmall => format!("a pool needs a disk of {needed}"),
        Obstacle::NoSpace => format!("that needs {needed} free in one piece"),
        Obstacle::Unwritable => "the disk is read-only or has failed".into(),
        Obstacle::NoMemory => "the board has too little memory for so large a pool".into(),
        Obstacle::EndInUse | Obstacle::Misaligned => "a volume is in the way".into(),
        Obstacle::Failed => "an earlier attempt has failed".into(),
    }
}
