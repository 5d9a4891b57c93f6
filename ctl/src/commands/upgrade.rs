//! `hearth upgrade`, and the boot files and the lab's loader that the client library needs for it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use hearth_client::server_guest::plan_image_update;
use hearth_client::upgrade::{
    Loader, OutdatedBoard, UpgradeHost, UpgradeRequest, Upgraded, plan_upgrade,
};
use hearth_client::{Client, Code, Error, Plan as _, Result, WithCode as _};
use hearth_common::report::EXIT_CODES;
use hearth_lab as lab;
use hearth_pack as pack;

use super::confirm::{Prompt, confirmed, lines};
use super::execute::run_plan;
use super::server::find_archive;
use super::waiting::seconds;
use super::{Output, Target, cancel_on_interrupt};
use crate::always_waits::AlwaysWaits;
use crate::flash::{self, Firmware};
use crate::image::BoardImage;

const ABOUT: &str = "\
Upgrades one board after another, the leader last: its guests are live-migrated, it restarts from this tool's image \
and a package of the cluster's configuration, and it takes guests again. The new image becomes permanent only once \
the board has rejoined the cluster with it. A board that hangs, or does not rejoin in time, goes back to its old \
image; the upgrade then stops, and says so.

It can be interrupted and repeated at any time: boards that are up to date are skipped. Ctrl-C leaves the current \
board as it was.

Boards of release 0.3.0 cannot run beside this one's. All guests then shut down once, and all boards try the image \
together. Unless it works on each of them, they all go back. Once they have kept it, there is no way back to 0.3.0.

A server guest is updated afterwards, as by `hearth guest update`.

Changes to guests in cluster.toml are made by `hearth apply`, before or after this.";

const PROMPT: Prompt = Prompt {
    question: "Restart them, one after another?",
    unattended: "--yes upgrades these boards, --dry-run only shows them",
};

const CONVERSION_PROMPT: Prompt = Prompt {
    question: "Upgrade from 0.3.0? That cannot be undone.",
    ..PROMPT
};

const SERVER_PROMPT: Prompt = Prompt {
    question: "Update the server guest too?",
    unattended: "--yes updates it",
};

const SERVER_IS_LEFT: &str = "the server guest is not updated";

/// How much longer than this tool the lab waits before it ends a trial by itself.
const LAB_TRIAL_MARGIN: Duration = Duration::from_secs(30);

/// Upgrade the boards one at a time, while guests keep running.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// Only this board.
    #[arg(long, value_name = "NAME")]
    board: Option<String>,
    /// The boards' image; otherwise the one of this program.
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask. The plan is printed all the same.
    #[arg(long, short)]
    yes: bool,
    /// Also restart boards that are up to date.
    #[arg(long)]
    all: bool,
    /// How long a board may take to rejoin the cluster after its restart; then it goes back to its old image.
    #[arg(long, value_name = "SECONDS")]
    #[arg(default_value_t = UpgradeRequest::DEFAULT_TRIAL_TIMEOUT_S)]
    #[arg(value_parser = clap::value_parser!(u64).range(UpgradeRequest::TRIAL_TIMEOUTS_S))]
    trial_timeout: u64,
    /// From 0.3.0, pull a guest's plug if it still runs this long after its button was pressed (default: 2m, or more
    /// for a container's stop_timeout).
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    force_after: Option<u64>,
    /// A folder with the Raspberry Pi's firmware, for boards that boot from an SD card; otherwise as for
    /// `hearth flash`.
    #[arg(long, value_name = "FOLDER")]
    firmware: Option<PathBuf>,
    /// The image for a server guest; otherwise as for `hearth server install`.
    #[arg(long, value_name = "FILE", env = "HEARTH_SERVER_ARCHIVE")]
    archive: Option<PathBuf>,
    #[command(flatten)]
    wait: AlwaysWaits,
    #[command(flatten)]
    target: Target,
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    let image = BoardImage::find(arguments.image.as_deref())?;
    let request = UpgradeRequest {
        board: arguments.board.clone(),
        all: arguments.all,
        trial_timeout_s: arguments.trial_timeout,
        force_after_s: arguments.force_after,
    };
    arguments.target.change(|client| {
        let host = BootFiles {
            target: arguments.target.clone(),
            firmware: arguments.firmware.clone(),
            image,
            lab: client.network_name(),
        };
        let plan = plan_upgrade(client, &request, &host)?;
        if plan.report.complete || arguments.dry_run {
            return conclude(client, arguments, plan.report, false);
        }
        let converts = plan.converts();
        let prompt = if converts { CONVERSION_PROMPT } else { PROMPT };
        if !confirmed(&lines(plan.preview()), prompt, arguments.yes)? {
            return Ok(Output::of(&plan.report));
        }
        cancel_on_interrupt()?;
        let report = plan.execute(client, &host)?;
        let is_converted = converts && !report.upgraded.is_empty();
        conclude(client, arguments, report, is_converted)
    })
}

/// Updates the server guest once all boards are upgraded. In a cluster that `is_converted`, that cannot wait for an
/// absent board, because the server of 0.3.0 no longer reaches any.
fn conclude(
    client: &mut Client,
    arguments: &Arguments,
    mut report: Upgraded,
    is_converted: bool,
) -> Result<Output> {
    let mut has_failed = !report.complete && !arguments.dry_run;
    if (!has_failed || is_converted)
        && arguments.board.is_none()
        && let Err(why) = update_server(client, arguments, &mut report)
    {
        has_failed = true;
        report.next.push(text!("{SERVER_IS_LEFT}: {why}"));
    }
    Ok(Output::of(&report).failed_if(has_failed))
}

/// An update that cannot be planned is no failure, since the boards do not depend on the server.
fn update_server(client: &mut Client, arguments: &Arguments, report: &mut Upgraded) -> Result<()> {
    let archive = find_archive(arguments.archive.as_deref());
    match plan_image_update(client, archive.as_deref()) {
        Ok(None) => {}
        Ok(Some(plan)) if arguments.dry_run => report.next.extend(lines(plan.preview())),
        Ok(Some(plan)) => {
            if confirmed(&lines(plan.preview()), SERVER_PROMPT, arguments.yes)? {
                report.done += &format!("\n{}", run_plan(client, plan)?.done);
            }
        }
        Err(why) => report.next.push(text!("{SERVER_IS_LEFT}: {why}")),
    }
    Ok(())
}

/// What an upgrade gives the boards.
pub(super) struct BootFiles {
    pub target: Target,
    /// A folder with the Raspberry Pi's firmware, instead of the default one.
    pub firmware: Option<PathBuf>,
    pub image: BoardImage,
    pub lab: Option<String>,
}

impl BootFiles {
    fn firmware(&self) -> Result<Firmware> {
        Ok(Firmware::find(self.firmware.as_deref())?)
    }
}

impl UpgradeHost for BootFiles {
    fn image_id(&self) -> u64 {
        self.image.id
    }

    fn pack(&self, board: &str, to: &Path) -> Result<()> {
        let target = &self.target;
        pack::run(&pack::Arguments {
            cluster: target.cluster.clone(),
            output: to.into(),
            board: Some(board.into()),
            key: target.key.clone(),
        })?;
        Ok(())
    }

    fn check_package(&self, bytes: u64) -> Result<()> {
        flash::check_package(bytes)
    }

    fn check_firmware(&self) -> Result<Option<String>> {
        Ok(self.firmware()?.remark().map(String::from))
    }

    fn write_boot_partition(
        &self,
        file: &File,
        sectors: u64,
        board: &str,
        package: &Path,
    ) -> Result<u64> {
        let image = self.image.clone().with_memory();
        flash::boot_partition(file, sectors, board, &image, package, &self.firmware()?).map_err(
            |error| {
                Code::File.error(format!(
                    "cannot build the boot partition of {board}: {error}"
                ))
            },
        )
    }

    fn external_loader(&self) -> Option<Box<dyn Loader + '_>> {
        if let Some(site) = crate::embedded::site() {
            return Some(site.loader());
        }
        Some(Box::new(LabLoader {
            lab: self.lab.as_deref()?,
            image: &self.image,
        }))
    }
}

/// A lab acts as the boot loader of its boards and witnesses.
struct LabLoader<'a> {
    lab: &'a str,
    image: &'a BoardImage,
}

impl Loader for LabLoader<'_> {
    fn start_trial(
        &mut self,
        _: &mut Client,
        board: &OutdatedBoard,
        package: &Path,
        timeout: Duration,
    ) -> Result<()> {
        let image = (!board.witness).then(|| package.with_file_name("hearth.img"));
        if let Some(path) = &image {
            fs::write(path, &self.image.bytes)
                .map_err(|error| Error::file("write", path, error))?;
        }
        lab::try_out(
            self.lab,
            &board.name,
            image,
            package.into(),
            timeout + LAB_TRIAL_MARGIN,
        )
        .code(Code::Failed)
    }

    fn replace_package(
        &mut self,
        _: &mut Client,
        board: &OutdatedBoard,
        package: &Path,
    ) -> Result<()> {
        lab::install(self.lab, &board.name, package.into()).code(Code::Failed)
    }

    fn commit(&mut self, _: &mut Client, board: &OutdatedBoard) -> Result<()> {
        lab::keep(self.lab, &board.name).code(Code::Failed)
    }

    fn roll_back(&mut self, _: &mut Client, board: &OutdatedBoard) -> Result<()> {
        // A restart ends the trial.
        lab::restart(self.lab, &board.name).code(Code::Failed)
    }
}
