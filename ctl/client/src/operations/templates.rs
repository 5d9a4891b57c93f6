//! Templates: disk images that every pool holds, so that a volume is made from one without copying.
//!
//! A template's ID is a digest of its contents. So a board that lacks it can get it from a file or a board, and a
//! name that stands for different contents on two boards is noticed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::service::jobs::{ImportTarget, JobTask};
use hearth_pack::boot::{self, Loader};
use hearth_pack::container::is_container_template;
use hearth_pack::{DiskImage, FullClusterState, ImageSource, NewVolume, Size};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use crate::cluster::words::listed;
use crate::operations::replicas::board_names;
use crate::operations::volumes::disks::{disks, hosts, mib, name_list};
use crate::operations::volumes::import::Import;
use crate::operations::volumes::import::{summarize, thin_bytes};
use crate::operations::volumes::task::{run_task, wire_name};
use crate::operations::volumes::{Disk, TemplateInfo, template_copy, volume_name};
use crate::plan::executor::{self, Effects, Request, impl_plan, refusal};
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Loss, LossKind, Result, SnapshotName, Text};

/// Asks to put a template on every board that has a pool.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddTemplateRequest {
    /// The template's name.
    pub name: String,
    /// A disk image. Without one, the template is copied from a board that has it.
    pub file: Option<PathBuf>,
    /// Take the file byte for byte, whatever its format seems to be.
    #[serde(default)]
    pub raw: bool,
}

/// Asks to delete a template from all boards. Volumes that were made from it keep their contents.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteTemplateRequest {
    /// The template's name.
    pub name: String,
}

/// A template that was added or deleted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TemplateChanged {
    /// The template's name.
    pub image: String,
    /// Its size; absent if it was deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The boards that have it now, or from which it was deleted.
    pub boards: Vec<String>,
    /// The boards that do not answer, or have no pool.
    pub without: Vec<String>,
}

/// The templates of a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TemplateList {
    /// The templates by name. A name appears twice if boards differ in what it holds.
    pub images: Vec<Template>,
    /// The boards that do not answer, or have no pool.
    pub without: Vec<String>,
}

/// A template, and where it is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Template {
    /// What the first of its boards reports.
    #[serde(flatten)]
    pub info: TemplateInfo,
    /// The boards that have it.
    pub boards: Vec<String>,
    /// The boards whose pools lack it.
    pub missing: Vec<String>,
}

/// The pools of the boards that answer.
pub(crate) struct Pools {
    view: ClusterView,
    disks: Vec<(BoardId, Disk)>,
}

impl Pools {
    fn query(client: &mut Client) -> Result<Self> {
        let view = client.view()?;
        let disks = disks(client, &view, &[])?;
        Ok(Self { view, disks })
    }

    fn boards(&self, predicate: impl Fn(&Disk) -> bool) -> Vec<BoardId> {
        self.disks
            .iter()
            .filter(|it| predicate(&it.1))
            .map(|it| it.0)
            .collect()
    }

    fn require_any(&self) -> Result<()> {
        match self.disks.is_empty() {
            true => Err(Code::Unsupported.error(text!(
                "templates need a pool, and no board that answers has one: see `hearth volume list`"
            ))),
            false => Ok(()),
        }
    }

    fn without(&self) -> Vec<String> {
        let mut boards = hosts(&self.view);
        boards.retain(|board| self.disks.iter().all(|it| it.0 != *board));
        name_list(&self.view, &boards)
    }

    fn templates(&self) -> Vec<Template> {
        let key = |it: &TemplateInfo| (it.name.clone(), it.ready, it.id);
        let mut all: Vec<_> = self.disks.iter().flat_map(|it| &it.1.templates).collect();
        all.sort_by_key(|it| key(it));
        all.dedup_by_key(|it| key(it));
        let template = |info: &TemplateInfo| {
            let has = |disk: &Disk| disk.templates.iter().any(|it| key(it) == key(info));
            Template {
                info: info.clone(),
                boards: name_list(&self.view, &self.boards(has)),
                missing: name_list(&self.view, &self.boards(|it| !has(it))),
            }
        };
        all.into_iter().map(template).collect()
    }

    /// Checks that a template can be deleted, and returns what that loses.
    fn losses(&self, name: &str) -> Result<Vec<Loss>> {
        let users = self.view.state.template_users(name);
        if let Some((_, group)) = self.view.state.groups().find(|it| users.has(it.1.template)) {
            return Err(Code::Conflict.error(format!(
                "group {} makes its members' volumes from {name}: give it another `template` first",
                group.spec.name
            )));
        }
        let loss = |Template { info, boards, .. }| {
            let text = format!(
                "its {} are lost on {}; volumes that were made from it keep their contents",
                Size(info.bytes),
                listed(&boards, "and")
            );
            Loss {
                snapshots: vec![SnapshotName {
                    name: info.name,
                    id: info.id,
                }],
                ..Loss::new(LossKind::Template, name, text)
            }
        };
        let losses: Vec<_> = self
            .templates()
            .into_iter()
            .filter(|it| it.info.name == name)
            .map(loss)
            .collect();
        match losses.is_empty() {
            true => Err(Code::NotFound.error(text!(
                "no board that answers has a template {name}: see `hearth image list`"
            ))),
            false => Ok(losses),
        }
    }
}

/// Lists the templates on all boards.
///
/// # Errors
/// No board answers.
pub fn list(client: &mut Client) -> Result<TemplateList> {
    let pools = Pools::query(client)?;
    Ok(TemplateList {
        images: pools.templates(),
        without: pools.without(),
    })
}

/// Checks that all pools have or can get a group's templates, since boards create its members' volumes by themselves.
pub(crate) fn check_for_group(
    client: &mut Client,
    group: &str,
    volumes: &[NewVolume],
) -> Result<()> {
    for volume in volumes {
        let Some(template) = volume.template() else {
            continue;
        };
        let pools = Pools::query(client)?;
        pools
            .require_any()
            .and_then(|()| {
                template_copy::check_before_pull(
                    &pools.disks,
                    &pools.boards(|_| true),
                    &volume_name(template.as_str())?,
                    volume.size,
                )
            })
            .map_err(|error| refusal(error.code, text!("group {group}: {error}")))?;
    }
    Ok(())
}

/// The templates that the groups of `state` make their members' volumes from.
fn of_groups(state: &FullClusterState) -> Vec<VolumeName> {
    let volumes = state
        .groups()
        .flat_map(|it| state.volumes_of(it.1.template));
    volumes
        .filter_map(|it| VolumeName::new(it.options.template.as_ref()?))
        .collect()
}

/// The boards that lack a template of the groups in `goal` and can get it, by template.
pub(crate) fn lacking_for_groups(
    client: &mut Client,
    goal: &FullClusterState,
) -> Result<BTreeMap<String, BoardSet>> {
    let (names, mut lacking) = (of_groups(goal), BTreeMap::new());
    if names.is_empty() {
        return Ok(lacking);
    }
    let pools = Pools::query(client)?;
    for name in names {
        let mut boards = pools.boards(|it| it.template(&name).is_none());
        boards.retain(|it| {
            template_copy::check_before_pull(&pools.disks, &[*it], &name, None).is_ok()
        });
        if !boards.is_empty() {
            lacking.insert(name.to_string(), boards.into_iter().collect());
        }
    }
    Ok(lacking)
}

/// A note for each template that some of these `pools` lack, or in which they differ.
pub(crate) fn notes(state: &FullClusterState, pools: &[(BoardId, Disk)]) -> Vec<Text> {
    let of_groups = of_groups(state);
    let ready = pools
        .iter()
        .flat_map(|it| &it.1.templates)
        .filter(|it| it.ready);
    let names: BTreeSet<_> = ready.map(|it| &it.name).collect();
    let note = |name: VolumeName| {
        if let Err(conflict) = template_copy::find(pools, &name) {
            return Some(conflict.message);
        }
        // The tool copies a container's templates when it needs them. Only a group's are needed without the tool.
        if is_container_template(name.as_str()) && !of_groups.contains(&name) {
            return None;
        }
        let lacking = pools.iter().filter(|it| it.1.template(&name).is_none());
        let lacking: Vec<_> = lacking.map(|it| it.1.board.clone()).collect();
        (!lacking.is_empty()).then(|| {
            text!(
                "template {name} is missing on {}: `hearth image add {name}` copies it",
                listed(&lacking, "and")
            )
        })
    };
    names
        .into_iter()
        .filter_map(|it| note(VolumeName::new(it)?))
        .collect()
}

/// Plans to add a template.
///
/// # Errors
/// The file cannot be read, no board has a pool, one has no space, or the name stands for other contents.
pub fn plan_add(
    client: &mut Client,
    request: &AddTemplateRequest,
) -> Result<Planned<AddTemplateRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<AddTemplateRequest> => TemplateChanged);

impl Request for AddTemplateRequest {
    type Found = Upload;
    type Output = TemplateChanged;

    fn check(&self, client: &mut Client) -> Result<(Effects, Upload)> {
        let upload = Upload::check(client, self)?;
        let (name, boards) = (&upload.name, BoardSet::from_iter(upload.to.iter().copied()));
        let step = match boards.is_empty() {
            true => format!("all pools have template {name} already"),
            false => format!(
                "send template {name} ({}) to {}",
                Size(upload.bytes),
                board_names(&upload.pools.view, boards)
            ),
        };
        Ok((Effects::step(step), upload))
    }

    fn run(&self, client: &mut Client, found: Upload, _: &Effects) -> Result<TemplateChanged> {
        let Upload {
            pools,
            name,
            image,
            bytes,
            to,
        } = found;
        match image {
            _ if to.is_empty() => {}
            None => template_copy::provide(client, &pools.view, &pools.disks, &name, &to)?,
            Some(mut image) => {
                client.notes(image.note());
                client.notes(boot_note(&mut image));
                let target = ImportTarget::Template {
                    time: client.unix_ms() / 1000,
                };
                Import::whole(&name, mib(bytes)?, target, &mut image).run(
                    client,
                    &pools.view,
                    &to,
                )?;
            }
        }
        Ok(TemplateChanged {
            image: self.name.clone(),
            bytes: Some(bytes),
            boards: name_list(&pools.view, &pools.boards(|_| true)),
            without: pools.without(),
        })
    }
}

pub(crate) struct Upload {
    pools: Pools,
    name: VolumeName,
    /// `None` if a board supplies the contents.
    image: Option<DiskImage>,
    bytes: u64,
    /// The boards that lack the template.
    to: Vec<BoardId>,
}

impl Upload {
    fn check(client: &mut Client, request: &AddTemplateRequest) -> Result<Self> {
        let name = volume_name(&request.name)?;
        let mut image = request
            .file
            .as_ref()
            .map(|it| client.open_image(&ImageSource::file(it, request.raw), None))
            .transpose()?;
        let pools = Pools::query(client)?;
        pools.require_any()?;
        let to = pools.boards(|it| it.template(&name).is_none());
        let bytes = match &mut image {
            Some(image) => check_image(client, &pools, &name, image)?,
            None => template_copy::check(&pools.disks, &to, &name, None)?,
        };
        Ok(Self {
            pools,
            name,
            image,
            bytes,
            to,
        })
    }
}

/// Warns of a system image that a guest with firmware will not boot. One without any loader may well be data.
fn boot_note(image: &mut DiskImage) -> Option<String> {
    let inspection = boot::inspect(image);
    match &inspection.loader {
        Loader::Missing => None,
        Loader::NeedsEntry(loader) => Some(boot::entry_advice(loader)),
        _ => Some(crate::Error::from(inspection.refusal()?.into_failure(&image.path)).to_string()),
    }
}

/// Checks that each pool has this image as the template `name`, or space for it. Returns the template's size.
fn check_image(
    client: &Client,
    pools: &Pools,
    name: &VolumeName,
    image: &mut DiskImage,
) -> Result<u64> {
    let disks = || pools.disks.iter().map(|it| &it.1);
    let data_bytes = if disks().any(|it| it.template(name).is_some()) {
        let summary = summarize(client, image)?;
        let differ = pools.boards(|it| it.template(name).is_some_and(|it| it.id != summary.id));
        if !differ.is_empty() {
            return Err(Code::AlreadyExists.error(text!(
                "there is a template {name} with other contents on {}: choose another name, or delete it first \
                 (`hearth image delete {name}`)",
                board_names(&pools.view, differ.into_iter().collect())
            )));
        }
        summary.data_bytes
    } else {
        thin_bytes(
            client,
            image,
            disks().map(|it| it.free_bytes).min().unwrap_or(0),
        )?
    };
    disks()
        .try_for_each(|it| it.check_template_space(name, data_bytes))
        .map_err(|error| refusal(error.code, error))?;
    Ok(u64::from(mib(image.length())?) << 20)
}

/// Plans to delete a template.
///
/// # Errors
/// No board that answers has it, or a group needs it for its members.
pub fn plan_delete(
    client: &mut Client,
    request: &DeleteTemplateRequest,
) -> Result<Planned<DeleteTemplateRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<DeleteTemplateRequest> => TemplateChanged);

impl Request for DeleteTemplateRequest {
    type Found = Pools;
    type Output = TemplateChanged;

    fn check(&self, client: &mut Client) -> Result<(Effects, Pools)> {
        let (name, pools) = (volume_name(&self.name)?, Pools::query(client)?);
        let effects = Effects::step(format!("delete template {name}"));
        Ok((effects.losing(pools.losses(&self.name)?), pools))
    }

    fn run(&self, client: &mut Client, pools: Pools, _: &Effects) -> Result<TemplateChanged> {
        let name = volume_name(&self.name)?;
        let boards = pools.boards(|disk| disk.templates.iter().any(|it| it.name == name.as_str()));
        run_task(
            client,
            &pools.view,
            &boards,
            JobTask::DeleteTemplate {
                name: wire_name(&name),
            },
        )?;
        Ok(TemplateChanged {
            image: self.name.clone(),
            bytes: None,
            boards: name_list(&pools.view, &boards),
            without: pools.without(),
        })
    }
}
