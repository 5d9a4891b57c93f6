//! Makes a second guest from an existing one, with thin volumes that share its blocks.
//!
//! `definition` derives the clone's configuration, `addresses` gives it its own place on the network, and `volumes`
//! clones its data. A clone that fails or is cancelled leaves nothing behind. One that could act in the
//! original's name on other machines is not started unasked.

pub(crate) mod addresses;
pub(crate) mod definition;
mod volumes;

use std::net::Ipv4Addr;

use cluster_proto::ids::GuestSet;
use cluster_proto::state::types::{Operation, Wanted};
use hearth_init_protocol::share::Share;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::key_guard::Use;
use crate::cluster::submit::submit;
use crate::operations::containers::definition::settings_of;
use crate::operations::guest_agent::FreezeOutcome;
use crate::operations::guests::stopping::record_timeouts;
use crate::operations::snapshots::copies::GuestVolumes;
use crate::operations::volumes::provision::ChosenBoards;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::planned::Planned;
use crate::workflows::create::Created;
use crate::workflows::create::entry::{create_guest, rehearse_guest};
use crate::{Client, Code, Result, Text, Wait};
use definition::CloneDefinition;
use volumes::VolumeClones;

/// Asks for a clone of a running or stopped guest. `apply` leaves it alone unless the configuration names it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CloneRequest {
    /// The original's name.
    pub guest: String,
    /// The clone's name.
    pub name: String,
    /// The snapshot that its volumes start from. The default is their present state.
    pub snapshot: Option<String>,
    /// What replaces the original's IPv4 addresses, in order. The default is the next that the cluster does not use.
    #[serde(default)]
    pub addresses: Vec<Ipv4Addr>,
    /// Do not start the clone.
    #[serde(default)]
    pub stopped: bool,
    /// Start it even if it has the original's writable shares, secrets or Compose projects.
    #[serde(default)]
    pub start: bool,
    /// How long to wait until it runs. The default waits only a moment, for the cluster to choose a board.
    pub wait: Option<Wait>,
    /// Do not have the guest's agent freeze its file systems.
    #[serde(default)]
    pub no_freeze: bool,
}

/// A guest that was created as a clone.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Cloned {
    /// The same as for any new guest.
    #[serde(flatten)]
    pub created: Created,
    /// Its own volumes.
    pub volumes: Vec<String>,
    /// The Ethernet addresses of its NICs.
    pub macs: Vec<String>,
    /// The IPv4 addresses that it has instead of the original's.
    pub ips: Vec<Ipv4Addr>,
    /// Whether file systems were frozen; only for a new snapshot of a running guest that has an agent port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub freeze: Option<FreezeOutcome>,
}

/// Plans a clone.
///
/// # Errors
/// A name or address is taken, a board with the original's volumes has no pool, or too few boards answer.
pub fn plan_clone(client: &mut Client, request: &CloneRequest) -> Result<Planned<CloneRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<CloneRequest> => Cloned);

impl Request for CloneRequest {
    type Found = Prepared;
    type Output = Cloned;

    fn check(&self, client: &mut Client) -> Result<(Effects, Prepared)> {
        let (prepared, Self { name, guest, .. }) = (prepare(client, self)?, self);
        let (volumes, ips) = (&prepared.definition.volumes, &prepared.definition.ips);
        let mut steps = vec![text!("guest {name} is a new clone of {guest}")];
        steps.extend(volumes.iter().map(|it| text!("volume {it} is new")));
        steps.extend(ips.iter().map(|it| text!("{name} gets the address {it}")));
        steps.extend(prepared.why_stopped.clone());
        Ok((Effects::steps(steps), prepared))
    }

    fn run(&self, client: &mut Client, found: Prepared, _: &Effects) -> Result<Cloned> {
        let (original, definition) = (found.original, found.definition);
        let freeze = match &found.volumes {
            Some(volumes) => volumes.create(client, &original, self.no_freeze)?,
            None => None,
        };
        let submitted = definition.build().and_then(|it| create_guest(client, it));
        let guest = submitted.inspect_err(|error| {
            // After a timeout the guest may exist.
            if let Some(volumes) = found.volumes.filter(|_| error.code != Code::Timeout) {
                volumes.remove(client, &original);
            }
        })?;
        record_timeouts(client, GuestSet::of(guest));
        for ip in definition.ips.iter().skip(self.addresses.len()) {
            client.note(format!("nothing in the cluster has {ip}; if another machine does, choose one with --address"));
        }
        let starts = !self.stopped && found.why_stopped.is_none();
        if starts {
            let wanted = Wanted::Running;
            submit(client, Operation::Want { guest, wanted })?;
        }
        let mut done = text!(
            "guest {} is a clone of {} (number {guest})",
            self.name,
            self.guest
        );
        if let Some(why) = found.why_stopped {
            done = text!("{done}. {why}");
        }
        let nics = &definition.guest.nics;
        Ok(Cloned {
            created: Created::after_waiting(client, done, guest, starts, self.wait)?,
            volumes: definition.volumes.iter().map(ToString::to_string).collect(),
            macs: nics.iter().map(|it| it.mac.to_string()).collect(),
            ips: definition.ips,
            freeze,
        })
    }
}

pub(crate) struct Prepared {
    original: GuestVolumes,
    definition: CloneDefinition,
    /// `None` if the original writes to no volume.
    volumes: Option<VolumeClones>,
    /// Set if the clone stays stopped although the request does not say so.
    why_stopped: Option<Text>,
}

/// Explains why a copy of `original` is not started, and how to start it.
pub fn stays_stopped(copy: &str, inherited: &str, original: &str) -> Text {
    text!(
        "{copy} stays stopped, since it has {inherited} of {original}: `hearth guest start {copy}` starts it"
    )
}

/// Names what would let a clone of this guest change the original's data on other machines.
fn inherited_access(client: &mut Client, original: &GuestVolumes) -> Result<Option<&'static str>> {
    let Some(settings) = settings_of(client, &original.view, original.guest)? else {
        return Ok(None);
    };
    let is_read_only = |url: &String| url.parse::<Share>().is_ok_and(|it| it.is_read_only);
    Ok(if !settings.shares.values().all(is_read_only) {
        Some("the writable shares")
    } else if settings.is_compose {
        // A project's secrets and NAS mounts are in its own files, which the settings do not show.
        Some("the Compose projects")
    } else {
        (!settings.secrets.0.is_empty()).then_some("the secrets")
    })
}

fn prepare(client: &mut Client, request: &CloneRequest) -> Result<Prepared> {
    let original = GuestVolumes::query(client, &request.guest)?;
    client.permit(&original.view, original.guest, Use::Copy)?;
    let mut definition = CloneDefinition::new(client, &original, request)?;
    let volumes = (!original.volumes.is_empty() || request.snapshot.is_some())
        .then(|| {
            VolumeClones::check(
                client,
                &original,
                &definition.volumes,
                request.snapshot.as_deref(),
            )
        })
        .transpose()?;
    if let Some(volumes) = &volumes {
        definition.set_boards(ChosenBoards {
            home: volumes.current.primary,
            all: volumes.boards,
        });
    }
    let mut state = original.view.state.clone();
    rehearse_guest(&mut state, definition.build()?)?;
    let inherited = match request.start || request.stopped {
        true => None,
        false => inherited_access(client, &original)?,
    };
    Ok(Prepared {
        why_stopped: inherited.map(|it| stays_stopped(&request.name, it, &request.guest)),
        original,
        definition,
        volumes,
    })
}
