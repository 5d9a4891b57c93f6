//! Creates the server guest, or completes and corrects the one that exists. Every step can be repeated.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::manifest::NicAddress;
use cluster_proto::state::types::{Operation, Wanted};
use hearth_pack::address_text;
use hearth_pack::notify::Channel;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::upkeep::{image_update, reference};
use super::{BUILD_ARCHIVE, find, network, remote, remove, status};
use crate::cluster::key_guard::{new_key_volume, server_guest};
use crate::cluster::submit::submit;
use crate::cluster::wait::wait_for;
use crate::operations::containers::wait_started;
use crate::plan::executor::{self, Effects, Request, impl_plan, refusal};
use crate::workflows::create::{ContainerGuestRequest, plan_from_container};
use crate::workflows::edit::{Edit, EditRequest, Settings, plan_edit};
use crate::workflows::in_cluster::{self, SignIn};
use crate::workflows::kept_config;
use crate::workflows::update::UpdateRequest;
use crate::{Client, ClusterView, Code, Loss, LossKind, Plan as _, Planned, Result, Text, Wait};

const DEFAULT_NAME: &str = "server";
const DEFAULT_MEMORY_MIB: u32 = 512;
/// The volume is thin. A backup stages 1 GiB on it, and uploads and pulled images need the rest.
const VOLUME_MIB: u32 = 16 << 10;
/// How long its tasks may take to clean up.
const STOP_TIMEOUT_S: u32 = 60;
/// How long it may take to boot, and then again to listen.
const START_TIMEOUT: Duration = Duration::from_mins(5);

/// Asks for a working server guest. For one that exists, what is absent stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct InstallRequest {
    /// Its address, such as `192.168.1.230`. Without a prefix length it has that of the boards.
    pub address: Option<String>,
    /// Its router. The default is the configuration's.
    pub gateway: Option<Ipv4Addr>,
    /// Its name servers. The default is the configuration's, or else the router.
    pub dns: Vec<Ipv4Addr>,
    /// Its memory in MiB. The default is 512.
    pub memory_mib: Option<u32>,
    /// Its image, as `scripts/package server` makes it.
    pub archive: Option<PathBuf>,
    /// The name of a new guest. The default is `server`.
    pub name: Option<String>,
}

/// A server guest that works.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Installed {
    /// The guest's name.
    pub guest: String,
    /// How to reach its page.
    #[serde(flatten)]
    pub sign_in: SignIn,
    /// What is left to set up.
    pub advice: Vec<Text>,
}

/// A checked [`InstallRequest`].
#[derive(Debug)]
pub struct InstallPlan(Planned<Install>);

#[derive(Debug)]
struct Install {
    request: InstallRequest,
    /// The name that a new guest's volume gets.
    volume: String,
}

/// What has to be done before the guest can be started.
#[derive(Default)]
struct Changes {
    creation: Option<Planned<ContainerGuestRequest>>,
    update: Option<Planned<UpdateRequest>>,
    edit: Option<EditRequest>,
}

/// Plans to install the server, or to repair it.
///
/// # Errors
/// The cluster does not encrypt, a repository is a local folder, the address is unusable, or the guest does not fit.
pub fn plan_install(client: &mut Client, request: &InstallRequest) -> Result<InstallPlan> {
    let install = Install {
        request: request.clone(),
        volume: new_key_volume()?,
    };
    executor::plan(client, install).map(InstallPlan)
}

impl_plan!(InstallPlan => Installed);

impl Request for Install {
    type Found = Changes;
    type Output = Installed;

    fn check(&self, client: &mut Client) -> Result<(Effects, Changes)> {
        let view = client.view()?;
        remote::require_encryption(client, &view).map_err(|it| refusal(it.code, it))?;
        kept_config::check_shareable(client)?;
        let guest = server_guest(&view.state);
        let present = guest.and_then(|it| view.state.nic_address(it, 0));
        let nic = network::choose(&self.request, present, &client.outline)
            .map_err(|why| refusal(Code::InvalidRequest, why))?;
        let (mut effects, changes) = match guest {
            Some(guest) => self.check_existing(client, &view, guest, &nic)?,
            None => self.check_new(client, &nic)?,
        };
        effects.steps.extend([
            "the cluster keeps the configuration, with the secret files of [backup] and [[notify]]"
                .into(),
            "the server gets access to the boards, and the cluster's key".into(),
        ]);
        Ok((effects, changes))
    }

    fn run(&self, client: &mut Client, changes: Changes, _: &Effects) -> Result<Installed> {
        if let Some(plan) = changes.creation {
            client.with_key_volume(|client| plan.execute(client))?;
        }
        if let Some(plan) = changes.update {
            plan.execute(client)?;
        }
        // This is planned again, since an update has restarted the guest.
        if let Some(request) = changes.edit {
            plan_edit(client, &request)?.execute(client)?;
        }
        start(client).map_err(|error| {
            error.map_message(|why| {
                text!(
                    "{why}\nThe server is not ready. `hearth server install` continues from here, and \
                     `hearth server remove` deletes it"
                )
            })
        })
    }
}

impl Install {
    fn check_new(&self, client: &mut Client, nic: &NicAddress) -> Result<(Effects, Changes)> {
        let Some(archive) = &self.request.archive else {
            let why = text!("the server's image hearth-server.tar was not found. {BUILD_ARCHIVE}");
            return Err(refusal(Code::File, why));
        };
        let name = self.request.name.as_deref().unwrap_or(DEFAULT_NAME);
        if client.view()?.guest_named(name).is_ok() {
            let why =
                format!("another guest is called {name}. Choose a name for the server with --name");
            return Err(refusal(Code::AlreadyExists, why));
        }
        let memory_mib = self.request.memory_mib.unwrap_or(DEFAULT_MEMORY_MIB);
        let network = Settings::for_nic(nic);
        let variables = in_cluster::variables(Path::new(in_cluster::FOLDER));
        let request = ContainerGuestRequest {
            memory_mib: Some(memory_mib),
            size_mib: Some(VOLUME_MIB),
            // It has to report that others do not fit.
            priority: Some(u8::MAX),
            address: network.address,
            gateway: network.gateway,
            dns: network.dns.unwrap_or_default(),
            env: variables
                .into_iter()
                .map(|it| (it.0.into(), it.1))
                .collect(),
            stop_timeout_s: Some(STOP_TIMEOUT_S),
            wait: Some(Wait::No),
            data_volume: Some(self.volume.clone()),
            ..ContainerGuestRequest::new(name, reference(archive)?)
        };
        let plan = client.with_key_volume(|client| plan_from_container(client, &request))?;
        let step = format!(
            "guest {name} is created from {}, with {memory_mib} MiB, at {}",
            archive.display(),
            address_text(nic)
        );
        let effects = Effects::step(step).losing(plan.destroys.clone());
        let changes = Changes {
            creation: Some(plan),
            ..Changes::default()
        };
        Ok((effects, changes))
    }

    fn check_existing(
        &self,
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
        nic: &NicAddress,
    ) -> Result<(Effects, Changes)> {
        let name = view.guest_name(guest);
        if let Some(other) = self.request.name.as_ref().filter(|it| **it != name) {
            let why = text!(
                "the cluster has its server already. `hearth guest rename {name} {other}` renames it"
            );
            return Err(refusal(Code::AlreadyExists, why));
        }
        let (mut steps, mut losses, mut changes) = (Vec::new(), Vec::new(), Changes::default());
        if view.state.granted_guest != Some(guest) {
            // As a loss, this needs a confirmation.
            let text = text!(
                "the existing guest {name} gets the cluster's key. Unless it is from an installation of yours, run \
                 `hearth server remove` first"
            );
            losses.push(Loss::new(LossKind::Guest, &name, text));
        }
        if let Some(archive) = &self.request.archive
            && let Some(plan) = image_update(client, &name, archive)?
        {
            steps.extend(plan.steps.clone());
            losses.extend(plan.destroys.clone());
            changes.update = Some(plan);
        }
        let memory_mib = self
            .request
            .memory_mib
            .filter(|it| *it != view.ram_mib(guest));
        if memory_mib.is_some() || view.state.nic_address(guest, 0) != Some(nic) {
            let request = EditRequest {
                guest: name,
                edit: Edit::Set {
                    settings: Settings {
                        memory_mib,
                        ..Settings::for_nic(nic)
                    },
                    kernel: None,
                    initrd: None,
                    env_file: None,
                },
                restart: true,
            };
            let plan = plan_edit(client, &request)?;
            steps.extend(plan.steps);
            losses.extend(plan.destroys);
            changes.edit = Some(plan.request);
        }
        Ok((Effects::steps(steps).losing_in(view, losses), changes))
    }
}

/// Starts the guest, and gives it all that it needs.
fn start(client: &mut Client) -> Result<Installed> {
    let view = client.view()?;
    let (guest, wanted) = (find(&view)?, Wanted::Running);
    let name = view.guest_name(guest);
    submit(client, Operation::GrantAccess { guest: Some(guest) })?;
    submit(client, Operation::Want { guest, wanted })?;
    kept_config::share(client)?;
    wait_started(client, &name, START_TIMEOUT)?;
    client.step(format!("sending the key to {name}"));
    remote::deliver(client)?;
    let sign_in = wait_for_link(client, &name)?;
    remote::probe(client)?;

    let mut advice = status::advice(client, &view, guest);
    advice.extend(credential_advice(client));
    advice.extend(remove::leftovers(client, &view)?.iter().map(|it| {
        text!("volume {it} is left from an earlier server. `hearth volume remove {it}` removes it")
    }));
    Ok(Installed {
        guest: name,
        sign_in,
        advice,
    })
}

fn wait_for_link(client: &mut Client, name: &str) -> Result<SignIn> {
    let mut sign_in = None;
    let waited = wait_for(client, Some(START_TIMEOUT), &mut |client| {
        match remote::link(client) {
            Err(error) if error.code == Code::Busy => {
                return Ok(vec![text!("{name} is starting")]);
            }
            other => sign_in = Some(other?),
        }
        Ok(Vec::new())
    })?;
    sign_in.ok_or_else(|| {
        let why = text!("{name} does not listen yet. `hearth guest logs {name}` may say why");
        waited.code().unwrap_or(Code::Timeout).error(why)
    })
}

/// The configuration does not name the files of ssh and sendmail, so they are not sent.
fn credential_advice(client: &Client) -> impl Iterator<Item = Text> {
    let repositories = client.outline.backup.repositories();
    let uses_ssh = repositories
        .iter()
        .any(|it| it.location.starts_with("sftp:"));
    let mut targets = client.outline.notify.targets.iter();
    let sends_mail = targets.any(|it| matches!(it.channel, Channel::Mail(_)));
    let advice = [
        uses_ssh.then_some(
            "an sftp: repository must accept the server's SSH key, which the page shows under Data",
        ),
        sends_mail.then_some(
            "mail needs an SMTP server. Enter it in the target's settings on the page, under Events, Notifications",
        ),
    ];
    advice.into_iter().flatten().map(Text::from)
}
