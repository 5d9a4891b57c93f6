//! `hearth server`.

use std::fmt;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use hearth_client::in_cluster::SignIn;
use hearth_client::server_guest::{self, InstallRequest, Installed, ServerStatus};
use hearth_client::{Client, Plan as _, Result, Text};
use hearth_common::report::EXIT_CODES;

use super::confirm::{lines, show};
use super::create::mib;
use super::execute::{accepts_losses, confirm_and_run, declined, dry_run, run_plan};
use super::{Output, Target};
use crate::always_waits::AlwaysWaits;
use crate::render::Render;

const ARCHIVE_NAME: &str = "hearth-server.tar";

const ABOUT: &str = "\
The page, scheduled backups and alerts then need no other machine. `hearth guest logs server` shows its log.";

const INSTALL: &str = "\
The guest fails over like any other. It holds the cluster's key, so the cluster must not have \
`encrypt = false`. Backups need a repository on another machine.

Repeat this command to continue after an interruption, to repair the server, to change its address, memory or image, \
or to send it secret files that have changed. Its tokens and history stay, and so does what you leave out.";

/// Run the server as a guest of its own cluster.
#[derive(clap::Args)]
#[command(after_help = ABOUT)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Create the server guest, or repair or change it, and print a link that signs in.
    #[command(after_long_help = format!("{INSTALL}\n\n{EXIT_CODES}"))]
    Install(Install),
    /// Print a new link that signs in once, as an admin.
    Link {
        #[command(flatten)]
        target: Target,
    },
    /// Check that the server runs and reaches the boards; the exit code is 1 if not.
    Status {
        #[command(flatten)]
        target: Target,
    },
    /// Delete the server guest with its copy of the key, its tokens and its history.
    Remove {
        /// Do not ask. The plan is printed all the same.
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        wait: AlwaysWaits,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(clap::Args)]
struct Install {
    /// A free address of the boards' subnet, which your router does not hand out.
    #[arg(long, value_name = "ADDRESS[/PREFIX]")]
    address: Option<String>,
    /// Its router; by default the configuration's.
    #[arg(long, value_name = "ADDRESS")]
    gateway: Option<Ipv4Addr>,
    /// Its name servers; by default the configuration's, or else the router.
    #[arg(long, value_name = "ADDRESS,...", value_delimiter = ',')]
    dns: Vec<Ipv4Addr>,
    /// Its memory; by default 512M. restic needs more for a very large repository.
    #[arg(long, value_name = "SIZE", value_parser = mib)]
    memory: Option<u32>,
    /// The server's image; by default hearth-server.tar beside this program, or in its share/hearth.
    #[arg(long, value_name = "FILE", env = "HEARTH_SERVER_ARCHIVE")]
    archive: Option<PathBuf>,
    /// The name of the new guest; by default `server`.
    #[arg(long)]
    name: Option<String>,
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask. The plan is printed all the same.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    wait: AlwaysWaits,
    #[command(flatten)]
    target: Target,
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    match &arguments.command {
        Command::Install(install) => install.target.change(|client| install.run(client)),
        Command::Link { target } => target.query(server_guest::sign_in),
        Command::Status { target } => {
            let status = server_guest::status(&mut target.connect()?)?;
            Ok(Output::of(&status).failed_if(status.trouble.is_some()))
        }
        Command::Remove { yes, target, .. } => target.change(|client| {
            let plan = server_guest::plan_remove(client)?;
            confirm_and_run(client, plan, "Remove the server?", *yes, Output::done)
        }),
    }
}

impl Install {
    fn run(&self, client: &mut Client) -> Result<Output> {
        let request = InstallRequest {
            address: self.address.clone(),
            gateway: self.gateway,
            dns: self.dns.clone(),
            memory_mib: self.memory,
            archive: find_archive(self.archive.as_deref()),
            name: self.name.clone(),
        };
        let plan = server_guest::plan_install(client, &request)?;
        if self.dry_run || plan.preview().destroys.is_empty() {
            show(&lines(plan.preview()));
        }
        if self.dry_run {
            return Ok(dry_run(plan.preview()));
        }
        if !accepts_losses(&plan, "Change the server?", self.yes)? {
            return Ok(declined());
        }
        Ok(Output::of(&run_plan(client, plan)?))
    }
}

/// The archive that was `given`, or else the one that belongs to this program.
pub(super) fn find_archive(given: Option<&Path>) -> Option<PathBuf> {
    given
        .map(PathBuf::from)
        .or_else(|| hearth_pack::container::packaged_archive(ARCHIVE_NAME))
}

impl Render for SignIn {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "this link signs in once; `hearth server link` makes another:\n\n  {}\n\n\
             if your browser warns of the certificate, compare its SHA-256 fingerprint:\n\n  {}",
            self.link, self.fingerprint
        )
    }
}

impl Render for Installed {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "guest {} serves {}/", self.guest, self.sign_in.url)?;
        self.sign_in.render(f)?;
        writeln!(
            f,
            "\nto sign in later without this tool, create a token on the page"
        )?;
        render_advice(&self.advice, f)
    }
}

impl Render for ServerStatus {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.state)?;
        if let (Some(url), Some(fingerprint)) = (&self.url, &self.fingerprint) {
            writeln!(f, "it reaches the boards, and serves {url}/")?;
            writeln!(f, "certificate (SHA-256): {fingerprint}")?;
        }
        self.trouble.iter().try_for_each(|it| writeln!(f, "{it}"))?;
        render_advice(&self.advice, f)
    }
}

fn render_advice(advice: &[Text], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    advice.iter().try_for_each(|it| write!(f, "\nnote: {it}"))
}
