//! `hearth guest snapshot` and `hearth guest rollback`.

use hearth_client::snapshots::{
    self, DeleteSnapshotRequest, RollbackRequest, TakeSnapshotRequest, plan_delete, plan_rollback,
};
use hearth_client::volumes::volume_name;
use hearth_client::{Planned, Result};
use hearth_common::report::EXIT_CODES;
use storage::VolumeName;

use super::execute::{confirm_and_run, run_plan};
use super::{Output, Target};
use crate::always_waits::AlwaysWaits;

/// Snapshot all of a guest's volumes at one moment, or list or delete its snapshots.
///
/// The snapshot is taken on all copies, while the guest keeps running. If qemu-guest-agent runs there, its file systems
/// are frozen for that moment; otherwise the snapshot holds what a power cut would have left. It does not hold the
/// guest's memory. It takes space only as the guest overwrites data. All copies must be in pools.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Snapshot {
    /// The guest.
    guest: String,
    /// The snapshot's name: up to 63 lower-case letters, digits and hyphens.
    #[arg(value_parser = volume_name, required_unless_present = "list")]
    name: Option<VolumeName>,
    /// List the snapshots, with the boards that have each.
    #[arg(long, conflicts_with_all = ["name", "delete"])]
    list: bool,
    /// Delete the snapshot from all copies.
    #[arg(long)]
    delete: bool,
    /// Do not have qemu-guest-agent freeze the guest's file systems for the snapshot.
    #[arg(long, conflicts_with_all = ["list", "delete"])]
    no_freeze: bool,
    /// Do not ask before deleting.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    target: Target,
}

impl Snapshot {
    pub fn run(&self) -> Result<Output> {
        let guest = self.guest.clone();
        let Some(snapshot) = self.name.as_ref().map(VolumeName::to_string) else {
            return self.target.query(|client| snapshots::list(client, &guest));
        };
        self.target.change(|client| {
            if self.delete {
                let plan = plan_delete(client, &DeleteSnapshotRequest { guest, snapshot })?;
                return confirm_and_run(client, plan, "Delete it?", self.yes, Output::of);
            }
            let plan = Planned::lossless(TakeSnapshotRequest {
                guest,
                snapshot,
                no_freeze: self.no_freeze,
            });
            Ok(Output::of(&run_plan(client, plan)?))
        })
    }
}

/// Return a guest's volumes to a snapshot, and keep their present state as another.
///
/// A running guest is shut down as by `guest stop`, and booted again, also after a failure or Ctrl-C. Later
/// snapshots stay. Volumes that were added since stay as they are, and those that have grown keep their size.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Rollback {
    /// The guest.
    guest: String,
    /// The snapshot.
    #[arg(value_parser = volume_name)]
    name: VolumeName,
    /// The name of the snapshot that keeps the present state; otherwise before-rollback-1, -2 and so on.
    #[arg(long, value_name = "NAME", value_parser = volume_name)]
    keep_as: Option<VolumeName>,
    /// Leave the guest stopped afterwards.
    #[arg(long)]
    stopped: bool,
    /// Do not ask. The plan is printed all the same.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    wait: AlwaysWaits,
    #[command(flatten)]
    target: Target,
}

impl Rollback {
    pub fn run(&self) -> Result<Output> {
        let request = RollbackRequest {
            guest: self.guest.clone(),
            snapshot: self.name.to_string(),
            keep_as: self.keep_as.as_ref().map(VolumeName::to_string),
            stopped: self.stopped,
        };
        self.target.change(|client| {
            let plan = plan_rollback(client, &request)?;
            confirm_and_run(client, plan, "Roll it back?", self.yes, |it| {
                Output::of(it).failed_if(it.pending)
            })
        })
    }
}
