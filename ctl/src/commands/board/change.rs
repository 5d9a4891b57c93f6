//! `hearth board add` and `hearth board remove`.

use std::io::{IsTerminal as _, stdin};
use std::path::PathBuf;

use hearth_client::membership::{
    AddBoardRequest, NewBoard, RemoveBoardRequest, plan_add_board, plan_remove_board,
};
use hearth_client::upgrade::UpgradeHost as _;
use hearth_client::{Client, Code, Error, Plan, Result, Wait, WithCode as _};
use hearth_common::private;
use hearth_common::report::EXIT_CODES;
use hearth_lab as lab;

use crate::commands::confirm::{Prompt, confirmed, lines};
use crate::commands::execute::{declined, dry_run, run_plan};
use crate::commands::new::address_for;
use crate::commands::upgrade::BootFiles;
use crate::commands::{Output, Target, WaitOptions, applied};
use crate::image::BoardImage;
use crate::{embedded, flash};

const ABOUT_ADD: &str = "\
Adds the board to cluster.toml, gives the other boards new boot packages, makes the new board's SD card, and waits \
until it has joined. No board restarts, and guests keep running. In a lab, the lab starts the board.

Guests with local volumes are offered a second copy, so that they can fail over.

It can be interrupted at any time. Repeat it to continue.";

const ABOUT_REMOVE: &str = "\
Migrates the board's guests, moves the copies of their volumes to other boards, removes it from the cluster and from \
cluster.toml, and gives the other boards new boot packages. No board restarts. Where no board is left for a copy, the \
guest keeps one copy fewer, as the plan says.

It also removes a witness, or a board that is gone for good. It can be interrupted at any time. Repeat it to continue.";

/// Add a board to a running cluster.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT_ADD}\n\n{EXIT_CODES}"))]
pub struct Add {
    /// The new board's name.
    name: String,
    /// Its address, such as 192.168.1.242/24; by default a free one is proposed.
    #[arg(long, value_name = "ADDRESS/PREFIX")]
    address: Option<String>,
    /// The image of its SD card to make; by default NAME.img.
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Leave local volumes with one copy.
    #[arg(long)]
    no_copies: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    shared: Shared,
}

/// Remove a board or witness from a running cluster.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT_REMOVE}\n\n{EXIT_CODES}"))]
pub struct Remove {
    /// The board or witness.
    name: String,
    #[command(flatten)]
    shared: Shared,
}

#[derive(clap::Args)]
#[command(next_help_heading = None::<&str>)]
struct Shared {
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask. The plan is printed all the same.
    #[arg(long, short)]
    yes: bool,
    /// The image that the boards run; otherwise the one of this program.
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// A folder with the Raspberry Pi's firmware; otherwise as for `hearth flash`.
    #[arg(long, value_name = "FOLDER")]
    firmware: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
}

impl Add {
    fn card(&self) -> PathBuf {
        let default = || format!("{}.img", self.name).into();
        self.output.clone().unwrap_or_else(default)
    }
}

impl Shared {
    fn boot_files(&self, client: &Client) -> Result<BootFiles> {
        Ok(BootFiles {
            target: self.target.clone(),
            firmware: self.firmware.clone(),
            image: BoardImage::find(self.image.as_deref())?,
            lab: client.network_name(),
        })
    }

    /// Shows a plan, and returns the output if it is not to be carried out.
    fn review(&self, plan: &impl Plan, question: &'static str) -> Result<Option<Output>> {
        let prompt = Prompt {
            question,
            unattended: "--yes carries it out, --dry-run only shows it",
        };
        let accepted = confirmed(&lines(plan.preview()), prompt, self.yes || self.dry_run)?;
        Ok(match self.dry_run {
            true => Some(dry_run(plan.preview())),
            false => (!accepted).then(declined),
        })
    }
}

/// Gives a new board what it boots from.
struct FirstBoot<'a> {
    arguments: &'a Add,
    files: &'a BootFiles,
}

impl NewBoard for FirstBoot<'_> {
    fn prepare(&self, _: &mut Client, name: &str) -> Result<Option<String>> {
        let pack = || -> Result<_> {
            let folder = private::temporary_folder(&std::env::temp_dir())
                .map_err(|error| Error::file("make", &std::env::temp_dir(), error))?;
            let package = folder.path().join("boot.cpio");
            self.files.pack(name, &package)?;
            Ok((folder, package))
        };
        if let Some(site) = embedded::site() {
            let (_folder, package) = pack()?;
            site.start_board(name, &package);
            return Ok(None);
        }
        if let Some(lab) = &self.files.lab {
            let (_folder, package) = pack()?;
            return lab::add_board(lab, name, package)
                .code(Code::Failed)
                .map(|()| None);
        }
        let (card, shared) = (self.arguments.card(), &self.arguments.shared);
        let (target, shown) = (&shared.target, card.display());
        let direct = format!(
            "`sudo hearth flash {} --board {name} --to DISK`",
            target.cluster.display()
        );
        if card.exists() {
            return Ok(Some(format!(
                "{shown} is left from the last attempt. Write it to an SD card, or use {direct}. Then switch {name} on"
            )));
        }
        flash::run(&flash::Arguments::for_image(
            target,
            name,
            &card,
            shared.image.clone(),
            shared.firmware.clone(),
        ))?;
        Ok(Some(format!(
            "write {shown} to an SD card, or use {direct}. Then put the card into {name}, and switch it on"
        )))
    }
}

pub fn add(arguments: &Add) -> Result<Output> {
    let Add { name, shared, .. } = arguments;
    shared.target.change(|client| {
        let files = shared.boot_files(client)?;
        let first_boot = FirstBoot {
            arguments,
            files: &files,
        };
        let card = arguments.card();
        if files.lab.is_none() && client.outline.find(name).is_none() && card.exists() {
            return Err(Code::AlreadyExists.error(format!(
                "{} exists, and a new board cannot start from it. Remove it, or name another file with --output",
                card.display()
            )));
        }
        let address = match (&arguments.address, client.outline.find(name)) {
            (None, Some(_)) => None,
            (given, _) => Some(address_for(
                client,
                name,
                given.as_deref(),
                shared.yes || shared.dry_run,
            )?),
        };
        let mut request = AddBoardRequest {
            name: name.clone(),
            address,
            second_copies: !arguments.no_copies,
            wait: arguments.wait.resolve(Wait::Unlimited),
        };
        let mut plan = plan_add_board(client, &request, &files, &first_boot)?;
        let may_ask =
            request.second_copies && !shared.yes && !shared.dry_run && stdin().is_terminal();
        if may_ask && !plan.single_copies().is_empty() && !wants_copies(plan.single_copies())? {
            request.second_copies = false;
            plan = plan_add_board(client, &request, &files, &first_boot)?;
        }
        if let Some(output) = shared.review(&plan, "Add the board?")? {
            return Ok(output);
        }
        applied::saving(client, |client| run_plan(client, plan)).map(|done| Output::done(&done))
    })
}

fn wants_copies(guests: &[String]) -> Result<bool> {
    let offer = guests
        .iter()
        .map(|it| format!("guest {it} has one copy of its volumes, so it cannot fail over"));
    let prompt = Prompt {
        question: "Give them a second copy?",
        unattended: "--yes gives them one, --no-copies does not",
    };
    confirmed(&Vec::from_iter(offer), prompt, false)
}

pub fn remove(Remove { name, shared }: &Remove) -> Result<Output> {
    shared.target.change(|client| {
        let (files, request) = (
            shared.boot_files(client)?,
            RemoveBoardRequest { name: name.clone() },
        );
        let plan = plan_remove_board(client, &request, &files)?;
        if let Some(output) = shared.review(&plan, "Remove the board?")? {
            return Ok(output);
        }
        let mut done = applied::saving(client, |client| run_plan(client, plan))?;
        if let Some(lab) = files.lab.as_ref().filter(|_| done.complete == Some(true)) {
            lab::remove_board(lab, name).code(Code::Failed)?;
            done.done = text!("{name} is removed, and switched off");
        }
        Ok(Output::done(&done))
    })
}
