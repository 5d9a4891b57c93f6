//! `hearth backup restore`.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use hearth_backup::{
    FileFormat, RestoreRequest, RestoreSiteRequest, RestoreToFilesRequest, Restored, Selection,
    plan_restore, plan_restore_site,
};
use hearth_client::{Client, Code, Plan, Result, Text};

use super::repository::RepositoryOptions;
use crate::commands::confirm::{lines, show};
use crate::commands::execute::confirm_and_run;
use crate::commands::{Output, cancel_on_interrupt};
use crate::render::time::{FORMATS, LocalTime, TimeSpec};

/// Bring a guest back in its place, beside it, or as disk images; or a whole site.
///
/// In its place, the guest runs until its volumes have arrived. It is then shut down as by `guest stop`, and its
/// present state stays as a snapshot. A guest that was deleted, or whose volumes are lost, is created again.
#[derive(clap::Args)]
#[command(after_long_help = FORMATS)]
pub struct Arguments {
    /// The guest.
    #[arg(required_unless_present = "all")]
    guest: Option<String>,
    /// Restore all guests, groups and services that the cluster lacks.
    #[arg(long, conflicts_with_all = ["guest", "number", "name", "to"])]
    all: bool,
    /// The backup's number, as `hearth backup list` shows it; by default the newest.
    #[arg(long)]
    number: Option<u32>,
    /// The newest backup from before this time.
    #[arg(long, value_name = "TIME", conflicts_with = "number")]
    before: Option<TimeSpec>,
    /// Make it a new guest of this name, with addresses of its own. It stays stopped.
    #[arg(long = "as", value_name = "NAME", conflicts_with = "to")]
    name: Option<String>,
    /// Start the new guest, although it has the original's secrets and shares.
    #[arg(long, requires = "name", conflicts_with = "stopped")]
    start: bool,
    /// The new guest's IPv4 address; by default the next free one.
    #[arg(long = "address", value_name = "ADDRESS", requires = "name")]
    addresses: Vec<Ipv4Addr>,
    /// Write a volume to this file; or all volumes, the images and the configuration into this folder.
    #[arg(long, value_name = "PATH")]
    to: Option<PathBuf>,
    /// The volume to write, if the guest has several.
    #[arg(long, requires = "to")]
    volume: Option<String>,
    /// The format of the files; by default qcow2 for a name that ends so, and otherwise raw.
    #[arg(long, requires = "to", value_parser = ["raw", "qcow2"])]
    format: Option<String>,
    /// Replace files that exist.
    #[arg(long, requires = "to")]
    force: bool,
    /// Leave the guests stopped.
    #[arg(long, conflicts_with = "to")]
    stopped: bool,
    /// Print the plan, and change nothing.
    #[arg(long, conflicts_with_all = ["to", "yes"])]
    dry_run: bool,
    /// Do not ask. The plan is printed all the same.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    repository: RepositoryOptions,
}

impl Arguments {
    pub fn run(&self) -> Result<Output> {
        if let Some(to) = &self.to {
            return self.write_files(to.clone());
        }
        if self.repository.repository.is_some() {
            return Err(Code::InvalidRequest.error(
                "--repository works only with --to: for a restore into a cluster, name it under [backup] in cluster.toml",
            ));
        }
        self.repository.target.change(|client| {
            let (from_cluster, stopped) = (self.repository.from_cluster.clone(), self.stopped);
            let backup = self.selection();
            let Some(guest) = self.guest.clone() else {
                let request = RestoreSiteRequest {
                    before: backup.before,
                    from_cluster,
                    stopped,
                    thin: false,
                };
                let plan = plan_restore_site(client, &request)?;
                return self.carry_out(client, plan);
            };
            let (name, addresses) = (self.name.clone(), self.addresses.clone());
            let request = RestoreRequest {
                guest,
                backup,
                from_cluster,
                name,
                addresses,
                stopped,
                start: self.start,
            };
            let plan = plan_restore(client, &request)?;
            self.carry_out(client, plan)
        })
    }

    fn selection(&self) -> Selection {
        let before = self.before.as_ref();
        Selection {
            number: self.number,
            before: before.map(|it| it.resolve(&LocalTime::now()) / 1000),
        }
    }

    fn carry_out(&self, client: &mut Client, plan: impl Plan<Output = Restored>) -> Result<Output> {
        let preview = plan.preview();
        if self.dry_run {
            let lines = [lines(preview), vec!["nothing was changed".into()]];
            return Ok(Output::message(Text::join(lines.concat(), "\n")));
        }
        if preview.destroys.is_empty() {
            show(&preview.steps);
        }
        confirm_and_run(client, plan, "Restore it?", self.yes, |it| {
            Output::of(it)
                .failed_if(!it.failed.is_empty() || it.guests.iter().any(|guest| guest.pending))
        })
    }

    fn write_files(&self, to: PathBuf) -> Result<Output> {
        let format = |name: &str| match name {
            "raw" => FileFormat::Raw,
            _ => FileFormat::Qcow2,
        };
        let request = RestoreToFilesRequest {
            guest: self.guest.clone().unwrap_or_default(),
            backup: self.selection(),
            volume: self.volume.clone(),
            to,
            format: self.format.as_deref().map(format),
            overwrite: self.force,
        };
        let store = self.repository.store()?;
        cancel_on_interrupt()?;
        let written = store.restore_to_files(&request);
        if written.as_ref().is_err_and(|it| it.code == Code::Damaged) {
            self.repository.record_damage();
        }
        Ok(Output::of(&written?))
    }
}
