//! Volumes and their copies.
//!
//! An operator reaches the volumes of its guests. One that no guest has may hold anybody's data, and needs an admin.

use hearth_client::key_guard::Use;
use hearth_client::volumes::{
    self, CheckReport, CheckRequest, CopiesRequest, CreateVolumeRequest, DiffRequest, Difference,
    ExportRequest, Exported, GrowRequest, ImportRequest, SnapshotRequest, VolumeChanged,
};
use hearth_client::{ClusterView, LossKind, Plan, Planned, Wait};
use hearth_pack::ImageSource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::images::Produced;
use crate::access::Access::{Cluster, Guest, Own};
use crate::access::Role::{Admin, Operator, Viewer};
use crate::error::{ApiError, ApiResult};
use crate::http::{Route, route};
use crate::images::{Image, ImageDigest};
use crate::tasks::Job;

/// Asks for a volume.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewVolume {
    /// Its name.
    name: String,
    /// Its size, rounded up to whole MiB. The default is that of the image or template.
    bytes: Option<u64>,
    /// A disk image to fill it with.
    image: Option<ImageDigest>,
    /// Take the image byte for byte, whatever its format seems to be.
    #[serde(default)]
    raw: bool,
    /// Instead of `image`: the template that it is a thin clone of.
    template: Option<String>,
    /// Reserve no space for it.
    #[serde(default)]
    thin: bool,
    /// The boards that get it. The default is wherever a guest is missing it.
    #[serde(default)]
    boards: Vec<String>,
    /// Instead of `boards`: this many, either its guest's or those with the most free space.
    copies: Option<u8>,
}

/// Asks to replace a volume's contents.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Import {
    name: String,
    /// The new contents.
    image: ImageDigest,
    /// Take the image byte for byte, whatever its format seems to be.
    #[serde(default)]
    raw: bool,
    /// The boards whose copies are replaced. The default is all that have one.
    #[serde(default)]
    boards: Vec<String>,
}

/// Asks to copy a volume to a raw image on the server.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Export {
    name: String,
    /// The snapshot to export instead of the present contents. Its guest may be running then.
    snapshot: Option<String>,
    /// Write the image even if every copy is damaged.
    #[serde(default)]
    salvage: bool,
    /// The boards to read from. The default is any that has the current data.
    #[serde(default)]
    boards: Vec<String>,
}

/// Asks where two snapshots of a volume differ.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Diff {
    name: String,
    /// The snapshot that the reader has.
    from: String,
    /// The snapshot that the reader wants.
    to: String,
    /// Also make a sparse image that holds the bytes of `to` in the changed ranges.
    #[serde(default)]
    with_data: bool,
}

/// Where two snapshots differ.
#[derive(Serialize, JsonSchema)]
struct Differences {
    #[serde(flatten)]
    difference: Difference,
    /// The data, if it was asked for.
    image: Option<Image>,
}

pub fn routes() -> Vec<Route> {
    vec![
        route("list_volumes", "GET /volumes")
            .asking(Cluster(Viewer), |_, client| Ok(volumes::list(client)?))
            .summary("List the boards' disks and volumes"),
        route("list_guest_volumes", "GET /guests/{guest}/volumes")
            .asking(Guest(Viewer), |call, client| {
                Ok(volumes::list_of_guest(client, call.name("guest"))?)
            })
            .summary("List the copies of a guest's volumes"),
        route("create_volume", "POST /volumes")
            .task(Cluster(Operator), create)
            .summary("Create volume {name}"),
        route("remove_volume", "DELETE /volumes/{name}")
            .planned(Cluster(Admin), volumes::plan_remove)
            .summary("Remove volume {name}"),
        route("import_volume", "POST /volumes/{name}/import")
            .task(Cluster(Admin), import)
            .summary("Replace the contents of volume {name}"),
        route("export_volume", "POST /volumes/{name}/export")
            .task(Own(Operator), export)
            .summary("Export volume {name} to an image"),
        route("diff_volume", "POST /volumes/{name}/diff")
            .task(Own(Operator), diff)
            .summary("Compare two snapshots of volume {name}"),
        route("check_volume", "POST /volumes/{name}/check")
            .task(Own(Operator), check)
            .summary("Check volume {name}"),
        route("grow_volume", "POST /volumes/{name}/grow")
            .task(Own(Operator), |job, request: GrowRequest| {
                require_own(job, &request.name, &request.boards)?;
                let plan = volumes::plan_grow(&mut job.client, &request)?;
                run_on_own(job, plan, &request.name)
            })
            .summary("Grow volume {name}"),
        route("copy_volume", "POST /volumes/{name}/snapshot")
            .task(Cluster(Operator), |job, request: SnapshotRequest| {
                require_own(job, &request.name, &request.boards)?;
                let plan = volumes::plan_snapshot(&mut job.client, &request)?;
                run_on_own(job, plan, &request.name)
            })
            .summary("Copy volume {name} to the new volume {snapshot}"),
        route("set_copies", "POST /volumes/{name}/copies")
            .task(Own(Operator), |job, request: CopiesRequest| {
                require_own(job, &request.name, &[])?;
                let plan = volumes::plan_copies(&mut job.client, &request)?;
                run_on_own(job, plan, &request.name)
            })
            .summary("Change the number of copies of volume {name}"),
        route("move_copy", "POST /guests/{guest}/volumes/move")
            .task(Guest(Operator), |job, request| {
                let plan = volumes::plan_move(&mut job.client, &request)?;
                job.run_sparing_strangers(plan)
            })
            .summary("Move a copy of the volumes of {guest}")
            .waiting(Wait::Unlimited),
        route("force_copy", "POST /guests/{guest}/volumes/force")
            .planned(Cluster(Admin), volumes::plan_force)
            .summary("Continue {guest} from the copy on {board}"),
    ]
}

impl Job {
    /// Like [`run`](Self::run), for a plan that may overwrite an unused volume which happens to have the right name.
    pub fn run_sparing_strangers<R, A>(&mut self, plan: Planned<R>) -> ApiResult<A>
    where
        Planned<R>: Plan<Output = A>,
    {
        require_no_stranger(self, &plan)?;
        self.run(plan)
    }
}

fn require_no_stranger<R>(job: &Job, plan: &Planned<R>) -> ApiResult<()> {
    let Some(loss) = plan.destroys.iter().find(|it| it.kind == LossKind::Volume) else {
        return Ok(());
    };
    let what = format!("overwriting the unused volume {}", loss.subject);
    job.who.require(Admin, &what)
}

/// Runs a plan for one volume. Its owner is checked again, since the name may have passed on while the plan waited.
fn run_on_own<R, A>(job: &mut Job, plan: Planned<R>, volume: &str) -> ApiResult<A>
where
    Planned<R>: Plan<Output = A>,
{
    require_no_stranger(job, &plan)?;
    job.approve(plan.preview())?;
    require_own(job, volume, &[])?;
    Ok(plan.execute(&mut job.client)?)
}

/// The guests that have or will get a volume of this name. Local volumes on different boards can share one.
fn users_of(view: &ClusterView, volume: &str) -> Vec<String> {
    let guests = view.state.guests().map(|it| it.0);
    let volumes_of = |id| view.state.definitions_of(id).flat_map(|it| &it.volumes);
    let users = guests.filter(|id| volumes_of(*id).any(|it| it.name == volume));
    users.map(|id| view.guest_name(id)).collect()
}

/// Refuses a volume that is not of the token's guests. On a board that is named, the name may mean another volume.
fn require_own(job: &mut Job, volume: &str, boards: &[String]) -> ApiResult<()> {
    if job.who.is_admin() {
        return Ok(());
    }
    let users = users_of(&job.client.view()?, volume);
    if job.who.is_scoped() && (users.is_empty() || !users.iter().all(|it| job.who.has_guest(it))) {
        return Err(job.who.out_of_scope());
    }
    job.client.permit_volume(volume, Use::Reach)?;
    match (users.is_empty(), boards.is_empty()) {
        (true, _) => job
            .who
            .require(Admin, &format!("{volume} is no guest's volume, so this")),
        (_, false) => job.who.require(Admin, "choosing a volume's boards"),
        _ => Ok(()),
    }
}

fn create(job: &mut Job, new: NewVolume) -> ApiResult<VolumeChanged> {
    let request = CreateVolumeRequest {
        image: job.optional_image(new.image.as_ref())?,
        name: new.name,
        bytes: new.bytes,
        raw: new.raw,
        template: new.template,
        thin: new.thin,
        boards: new.boards,
        copies: new.copies,
        wait: Wait::Unlimited,
    };
    let plan = volumes::plan_create(&mut job.client, &request)?;
    job.run_sparing_strangers(plan)
}

fn import(job: &mut Job, request: Import) -> ApiResult<VolumeChanged> {
    let request = ImportRequest {
        image: job.image_path(&request.image)?,
        name: request.name,
        raw: request.raw,
        boards: request.boards,
    };
    // The command only warns, but a program reads no warnings.
    let source = ImageSource::file(&request.image, request.raw);
    if let Some(note) = job.client.open_image(&source, None)?.note()
        && !request.raw
    {
        let why = note.replace(", and is stored as it is", "");
        return Err(ApiError::invalid(format!(
            "{why}. `\"raw\": true` imports it as it is"
        )));
    }
    let plan = volumes::plan_import(&mut job.client, &request)?;
    job.run(plan)
}

fn export(job: &mut Job, request: Export) -> ApiResult<Produced<Exported>> {
    require_own(job, &request.name, &request.boards)?;
    let staged = job.stage(&match &request.snapshot {
        Some(snapshot) => format!("{}-{snapshot}.img", request.name),
        None => format!("{}.img", request.name),
    })?;
    let request = ExportRequest {
        name: request.name,
        snapshot: request.snapshot,
        file: staged.path.clone(),
        overwrite: false,
        salvage: request.salvage,
        boards: request.boards,
    };
    let plan = volumes::plan_export(&mut job.client, &request)?;
    let mut report = run_on_own(job, plan, &request.name)?;
    job.incomplete_if(report.damage.is_some());
    let image = job.keep(staged)?;
    report.file = image.name.clone().into();
    Ok(Produced { image, report })
}

fn diff(job: &mut Job, request: Diff) -> ApiResult<Differences> {
    require_own(job, &request.name, &[])?;
    let file_name = format!("{}.diff", request.name);
    let staged = request
        .with_data
        .then(|| job.stage(&file_name))
        .transpose()?;
    let request = DiffRequest {
        name: request.name,
        from: request.from,
        to: request.to,
        file: staged.as_ref().map(|it| it.path.clone()),
        overwrite: false,
        boards: Vec::new(),
    };
    let plan = volumes::plan_diff(&mut job.client, &request)?;
    let difference = run_on_own(job, plan, &request.name)?;
    let image = staged.map(|it| job.keep(it)).transpose()?;
    Ok(Differences { difference, image })
}

fn check(job: &mut Job, request: CheckRequest) -> ApiResult<CheckReport> {
    require_own(job, &request.name, &[])?;
    let plan = volumes::plan_check(&mut job.client, &request)?;
    if request.repair {
        // Its plan lists no loss, since only the check itself finds which blocks it overwrites.
        job.require_review();
    }
    let report = run_on_own(job, plan, &request.name)?;
    job.incomplete_if(report.found_damage());
    Ok(report)
}
