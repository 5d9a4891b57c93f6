//! Creates a guest in a running cluster. `images` uploads its files, and `entry` adds it to the cluster state.
//!
//! For a disk image, `image_table` writes the guest's table, `from_image` carries it out, and `configuration` adds it
//! to `cluster.toml`. `begun` removes the volumes of a request that fails. `from_container` writes the table for a
//! container image, and both take their `defaults` from the cluster.

pub(crate) mod begun;
pub(crate) mod configuration;
mod defaults;
pub(crate) mod entry;
pub(crate) mod from_container;
mod from_image;
pub(crate) mod image_table;

use std::path::PathBuf;
use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::ids::GuestSet;
use cluster_proto::manifest::Guest;
use cluster_proto::state::types::{GuestPolicy, Operation, Phase, Wanted};
use hearth_common::source::Source;
use hearth_pack::{AddressMap, GuestFiles};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use toml_edit::DocumentMut;

use crate::cluster::images::{upload_images, upload_target};
use crate::cluster::submit::submit;
use crate::cluster::wait::POLL_INTERVAL;
use crate::operations::containers;
use crate::operations::guests::addresses::refuse_if_in_use;
use crate::operations::guests::lifecycle::wait_running;
use crate::operations::load::load_guest;
use crate::operations::policy::default_delay;
use crate::operations::volumes::provision::{
    Configured, Growth, Provision, Scope, UnboundGuests, create_missing, plan_volumes,
};
use crate::operations::why::{self, GuestExplanation};
use crate::plan::executor::{self, Effects, Request, impl_plan, refusal};
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Result, Text, Wait};
use entry::{
    GuestEntry, check_addresses, check_new_name, create_guest, fixed_addresses, rehearse_guest,
};

pub use from_container::{ContainerGuestRequest, plan_from_container};
pub use from_image::{CreatedFromImage, plan_from_image};
pub use image_table::ImageGuestRequest;

/// How long the cluster may take to choose a board.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks for a new guest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateGuestRequest {
    /// One `[[guest]]` table, as in `cluster.toml`.
    pub table: String,
    /// The file that `table` came from. Errors name it, and relative paths start in its folder.
    #[serde(default)]
    pub origin: PathBuf,
    /// Do not start the guest.
    #[serde(default)]
    pub stopped: bool,
    /// How long to wait until it runs. The default waits only a moment, for the cluster to choose a board.
    pub wait: Option<Wait>,
}

/// A guest that was created.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Created {
    /// A summary sentence.
    pub done: Text,
    /// The guest's slot in the cluster state.
    pub number: u16,
    /// Whether it came to run, if that was waited for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub complete: Option<bool>,
    /// Where it is and why, if a board answers.
    #[serde(flatten)]
    pub explanation: Option<GuestExplanation>,
}

/// Plans a new guest and its volumes.
///
/// # Errors
/// The table has mistakes, its name, address or volume is taken, or a disk has no space.
pub fn plan_create(
    client: &mut Client,
    request: &CreateGuestRequest,
) -> Result<Planned<CreateGuestRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<CreateGuestRequest> => Created);

impl Request for CreateGuestRequest {
    type Found = Prepared;
    type Output = Created;

    fn check(&self, client: &mut Client) -> Result<(Effects, Prepared)> {
        let prepared = prepare(client, self)?;
        let Prepared { view, volumes, .. } = &prepared;
        let mut steps: Vec<_> = volumes.new.iter().map(|it| it.describe(view)).collect();
        steps.extend(volumes.effects.iter().map(|it| it.text.clone()));
        steps.push(text!("guest {} is new", prepared.files.guest.name));
        steps.extend(prepared.delay_step.as_ref().map(Text::from));
        let effects = Effects::steps(steps).losing_in(view, volumes.losses.clone());
        Ok((effects, prepared))
    }

    fn run(&self, client: &mut Client, found: Prepared, _: &Effects) -> Result<Created> {
        let Prepared {
            view,
            files,
            mut volumes,
            notes,
            policy,
            delay_step,
        } = found;
        client.notes(notes);
        client.notes(delay_step);
        for effect in &volumes.effects {
            client.step(text!("  {}", effect.text));
        }
        containers::templates::provide(
            client,
            &self.origin,
            files.container().as_slice(),
            &volumes,
        )?;
        client.notes(&volumes.notes);
        client.notes(volumes.small.iter().filter_map(Growth::advice));
        files.keep_boot_images(&client.config().path)?;
        // Uploads come first, so that a cancelled request leaves no guest and can be repeated.
        volumes.use_existing(client)?;
        create_missing(client, std::mem::take(&mut volumes.new))?;
        let starts = files.guest.starts && !self.stopped;
        let name = files.guest.name.as_str();
        let entry = GuestEntry {
            volumes: volumes.choices(name),
            policy,
            ..GuestEntry::of(&files)
        };
        let new = entry.build_stopped()?;
        upload_images(client, &view, (&new).into(), &files.all())?;
        let guest = create_guest(client, new)?;
        if starts {
            let wanted = Wanted::Running;
            submit(client, Operation::Want { guest, wanted })?;
        }
        volumes.await_blanks(client)?;
        let done = format!("guest {name} is created (number {guest})");
        Created::after_waiting(client, done, guest, starts, self.wait)
    }
}

impl Created {
    /// Waits for a new guest that `starts`, and describes it.
    pub(crate) fn after_waiting(
        client: &mut Client,
        done: impl Into<Text>,
        guest: GuestId,
        starts: bool,
        wait: Option<Wait>,
    ) -> Result<Self> {
        Ok(Self {
            done: done.into(),
            number: guest.0,
            complete: wait
                .filter(|it| starts && it.waits())
                .map(|it| wait_running(client, guest, it.timeout()))
                .transpose()?,
            explanation: wait_placed(client, guest, starts && wait.is_none()),
        })
    }
}

pub(crate) struct Prepared {
    view: ClusterView,
    files: GuestFiles,
    policy: GuestPolicy,
    volumes: Provision,
    notes: Vec<String>,
    /// Says which failover delay was chosen for a guest with firmware.
    delay_step: Option<String>,
}

fn prepare(client: &mut Client, request: &CreateGuestRequest) -> Result<Prepared> {
    let source = Source {
        path: request.origin.clone(),
        text: request.table.clone(),
    };
    let (files, mut policy, notes) = load_guest(client, source, None)?;
    let view = client.view()?;
    check_guest(client, &view, &files.guest)?;
    let mut delay_step = None;
    if files.guest.machine.has_firmware() && !names_delay(&request.table) {
        let (delay_ms, step) = default_delay(files.guest.name.as_str());
        policy.failover_delay_ms = delay_ms;
        delay_step = Some(step);
    }
    let volumes = volumes_for(client, &view, &files, &request.table)?;
    Ok(Prepared {
        view,
        files,
        volumes,
        notes,
        policy,
        delay_step,
    })
}

/// True if a `[[guest]]` table has a `failover_delay`, even one of zero.
fn names_delay(table: &str) -> bool {
    let document: DocumentMut = table.parse().unwrap_or_default();
    document
        .get("guest")
        .and_then(|it| it.get(0)?.get("failover_delay"))
        .is_some()
}

/// Checks that a new guest's name, UUID and addresses are free.
fn check_guest(client: &mut Client, view: &ClusterView, guest: &Guest) -> Result<()> {
    check_new_name(&view.state, guest.name.as_str())?;
    let has_uuid = |id| {
        guest.machine.has_firmware() && view.state.machine_options(id).uuid == guest.machine.uuid
    };
    if let Some((.., other)) = view.state.guests().find(|it| has_uuid(it.0)) {
        let why = format!(
            "guest {} has the same UUID: give the new one a `uuid` from `uuidgen`",
            other.name
        );
        return Err(refusal(Code::AlreadyExists, why));
    }
    let taken = AddressMap::of(&client.outline.boards, &view.state);
    check_addresses(&taken, guest).map_err(|why| refusal(Code::AlreadyExists, why))?;
    refuse_if_in_use(client, view, fixed_addresses(guest), GuestSet::EMPTY)
}

/// Creates the guest in a copy of the cluster state, which says where its volumes would be, and checks them there.
fn volumes_for(
    client: &mut Client,
    view: &ClusterView,
    files: &GuestFiles,
    table: &str,
) -> Result<Provision> {
    if files.new_volumes.is_empty() {
        return Ok(Provision::default());
    }
    let mut goal = view.state.clone();
    let new = GuestEntry::of(files).build_stopped()?;
    upload_target(view, (&new).into(), &files.all())?;
    let slot = rehearse_guest(&mut goal, new)?;
    let mut configured = Configured::of(&goal, slot, None, &files.guest, &files.new_volumes);
    UnboundGuests::read(table).release(&mut configured);
    plan_volumes(client, view, &configured, Scope::Listed, &[])
}

/// Explains where a new guest is, after waiting for an owner if it `starts`. The guest exists even if no board answers,
/// so that is no error.
fn wait_placed(client: &mut Client, guest: GuestId, starts: bool) -> Option<GuestExplanation> {
    let started = client.stopwatch();
    loop {
        let view = client.view().ok()?;
        let waits = starts && view.state.guest(guest)?.phase == Phase::Unowned;
        if !waits || started.elapsed() > PLACEMENT_TIMEOUT {
            return why::explain(&view, guest);
        }
        client.sleep(POLL_INTERVAL);
    }
}
