//! Container guests: their creation, state, log and update. `exec` runs commands in them, and `edit` changes them.

use std::collections::BTreeMap;

use hearth_client::compose::ComposeProject;
use hearth_client::containers::{self, ContainerLog, LogRequest, SecretValues, SuppliedFiles};
use hearth_client::create::{ContainerGuestRequest, CreatedFromImage, plan_from_container};
use hearth_client::policy::Policy;
use hearth_client::update::{UpdateRequest, Updated, plan_update};
use hearth_client::{Client, Code, Plan as _, Wait, edit};
use hearth_pack::container::ENGINE_ARCHIVE;
use hearth_pack::oci::Reference;
use schemars::JsonSchema;
use serde::Deserialize;

use super::SHORT_WAIT;
use super::create::run_creation;
use super::edit::{check_file_access, execute_saving, run_on_guest};
use crate::access::Access::{Cluster, Guest};
use crate::access::Principal;
use crate::access::Role::{Admin, Operator, Viewer};
use crate::error::{ApiError, ApiResult};
use crate::http::{Call, Route, route};
use crate::images::ImageDigest;
use crate::tasks::Job;

/// Asks for a guest that runs a container image.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewContainerGuest {
    /// Its name.
    name: String,
    /// An image in a registry, such as `postgres:17`. A registry with an IP address or a port needs an admin.
    container: Option<String>,
    /// Instead of `container`: an uploaded OCI archive, or the output of `docker save`.
    archive: Option<ImageDigest>,
    /// Its memory in MiB; 256 by default.
    memory_mib: Option<u32>,
    /// The size of its data volume in MiB. The default is 4 GiB.
    size_mib: Option<u32>,
    /// The number of its vCPUs; 1 by default.
    vcpus: Option<u8>,
    /// Environment variables, by name.
    #[serde(default)]
    env: BTreeMap<String, String>,
    /// Further variables, whose values are never shown again.
    #[serde(default)]
    secrets: SecretValues,
    /// Absolute paths in the container that an update keeps, beside the image's VOLUMEs.
    #[serde(default)]
    volumes: Vec<String>,
    /// The URL of a NAS's share for each path at which one is mounted, such as `nfs://nas.lan/films`.
    #[serde(default)]
    shares: BTreeMap<String, String>,
    /// The texts of files that the container gets before it starts, by their paths. They are never shown again.
    #[serde(default)]
    files: SuppliedFiles,
    /// Instead of `container`: makes it a Compose guest that starts these projects. Its defaults are 1 GiB of memory
    /// and a volume of 16 GiB. `archive` can be the engine, if the server has none.
    compose: Option<Vec<ComposeProject>>,
    /// Replaces the image's CMD.
    command: Option<Vec<String>>,
    /// Replaces the image's ENTRYPOINT.
    entrypoint: Option<Vec<String>>,
    /// Replaces the image's USER.
    user: Option<String>,
    /// The seconds from STOPSIGNAL to SIGKILL; 10 by default.
    stop_timeout_s: Option<u32>,
    /// The address of its NIC, such as `10.7.0.11/24`. The default is to ask the network's DHCP server.
    address: Option<String>,
    /// The router that goes with `address`.
    gateway: Option<String>,
    /// The name servers that go with `address`.
    #[serde(default)]
    dns: Vec<String>,
    /// Makes its NIC an access port of this VLAN.
    vlan: Option<u16>,
    /// When not every guest fits, those with a higher priority run first; 100 by default.
    priority: Option<u8>,
    /// `memory` has it resume on a standby when its board is lost.
    protect: Option<String>,
    /// Its failover delay and check. The default check is the image's HEALTHCHECK.
    #[serde(default)]
    policy: Policy,
    /// The board for the first copy of its volumes.
    board: Option<String>,
    /// The copies of its volumes. The default is two where the cluster can.
    copies: Option<u8>,
    /// Also add it to the server's `cluster.toml`, which needs an admin.
    #[serde(default)]
    save: bool,
    /// Do not start it.
    #[serde(default)]
    stopped: bool,
    /// How long to wait until it runs.
    wait: Option<Wait>,
}

/// Asks to swap a container guest's image. The default is the newest image of its tag.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct UpdateContainer {
    guest: String,
    /// Another image in a registry.
    container: Option<String>,
    /// Instead of `container`: an uploaded archive.
    archive: Option<ImageDigest>,
    /// Return to the image and the data from before the last update. `container` or `archive` then only supplies that
    /// image, if the boards no longer have it.
    #[serde(default)]
    back: bool,
    /// How many seconds the new container has to become healthy; 300 by default.
    timeout_s: Option<u64>,
    /// New files for projects of a Compose guest, which go back with the rest.
    #[serde(default)]
    compose: Vec<ComposeProject>,
    /// Only give it this server's kernel and init, and keep all images.
    #[serde(default)]
    init_only: bool,
}

/// Asks to replace a group's members with ones of another image. The default is the newest image of its tag.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct UpdateContainerGroup {
    name: String,
    /// Another image in a registry.
    container: Option<String>,
    /// Instead of `container`: an uploaded archive.
    archive: Option<ImageDigest>,
    /// Return to the image from before the last update.
    #[serde(default)]
    back: bool,
    /// How many seconds each new member has to become ready; 300 by default.
    timeout_s: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct LogQuery {
    /// Begin this many lines before the end.
    tail: Option<u32>,
    /// Continue at the `offset` of an earlier answer.
    offset: Option<u64>,
    /// Read the log that this snapshot has, such as `failed-update`.
    snapshot: Option<String>,
}

pub fn routes() -> Vec<Route> {
    vec![
        route("create_container_guest", "POST /container-guests")
            .task(Cluster(Operator), create)
            .summary("Create guest {name} from a container image")
            .with_secret_body()
            .waiting(SHORT_WAIT),
        route("get_container", "GET /guests/{guest}/container")
            .asking(Guest(Viewer), |call, client| {
                let mut status = containers::status(client, call.name("guest"))?;
                status.image = status.image.map(|it| call.app.images.hide_paths(&it));
                Ok(status)
            })
            .summary("Get a container's image and health"),
        route("container_log", "GET /guests/{guest}/logs")
            .asking_with_query(Guest(Operator), read_log)
            .summary("Get what a container has printed"),
        route("update_container", "POST /guests/{guest}/update")
            .task(Cluster(Operator), update)
            .summary("Update the image of {guest}")
            .with_secrets_at("/compose")
            .description("Unless the guest is up to date, its plan awaits confirmation."),
        route("update_container_group", "POST /groups/{name}/update")
            .task(Cluster(Admin), update_group)
            .summary("Update the image of group {name}")
            .description("It changes `cluster.toml`, and the members lose their files, so its plan awaits confirmation."),
    ]
}

fn create(job: &mut Job, new: NewContainerGuest) -> ApiResult<CreatedFromImage> {
    if new.save {
        job.who.require(Admin, "changing cluster.toml")?;
    }
    let image = chosen_image(job, new.container, new.archive)?;
    let image = image
        .or(new.compose.as_ref().map(|_| String::new()))
        .ok_or_else(|| {
            ApiError::invalid(
                "the request names no image: give `container`, `archive` or `compose`",
            )
        })?;
    let mut request = ContainerGuestRequest::new(new.name, image);
    request.memory_mib = new.memory_mib;
    request.size_mib = new.size_mib;
    request.vcpus = new.vcpus;
    request.env = new.env;
    request.secrets = new.secrets;
    request.volumes = new.volumes;
    (request.shares, request.files, request.compose) = (new.shares, new.files, new.compose);
    request.command = new.command;
    request.entrypoint = new.entrypoint;
    request.user = new.user;
    request.stop_timeout_s = new.stop_timeout_s;
    request.address = new.address;
    request.gateway = new.gateway;
    request.dns = new.dns;
    request.vlan = new.vlan;
    request.priority = new.priority;
    request.protect = new.protect;
    request.policy = new.policy;
    request.board = new.board;
    request.copies = new.copies;
    request.save = new.save;
    request.stopped = new.stopped;
    request.wait = new.wait;
    let plan = plan_from_container(&mut job.client, &request)?;
    run_creation(job, plan, new.save)
}

fn read_log(call: &Call, client: &mut Client, query: LogQuery) -> ApiResult<ContainerLog> {
    let mut request = LogRequest::new(call.name("guest"));
    (request.tail, request.offset) = (query.tail, query.offset);
    request.snapshot = query.snapshot;
    Ok(containers::read_log(client, &request)?)
}

fn update(job: &mut Job, update: UpdateContainer) -> ApiResult<Updated> {
    let guest = update.guest.as_str();
    check_file_access(job, guest)?;
    let settings = edit::show(&mut job.client, guest)?.container;
    let present = settings
        .ok_or_else(|| Code::Conflict.error(format!("{guest} is not a container guest")))?;
    let mut request = UpdateRequest::new(guest);
    (request.back, request.timeout_s) = (update.back, update.timeout_s);
    request.compose = update.compose;
    request.init_only = update.init_only;
    request.container = match chosen_image(job, update.container, update.archive)? {
        // Going back pulls nothing unless the request names an image.
        None if update.back || update.init_only => None,
        None if present.image == ENGINE_ARCHIVE => Some(present.image),
        // An operator can give a guest any settings disk, so what that names is checked like a request.
        None => Some(registry_image(&job.who, present.image)?),
        chosen => chosen,
    };
    let plan = plan_update(&mut job.client, &request)?;
    // If the guest has gone meanwhile, its name may stand for a group, which only an admin can update.
    if plan.request.group {
        return Err(Code::StalePlan
            .error(format!("{guest} is no longer a guest"))
            .into());
    }
    if !plan.steps.is_empty() {
        job.require_review();
    }
    let mut updated = run_on_guest(job, plan, guest)?;
    updated.done = job.app.images.without_paths(&updated.done);
    Ok(updated)
}

fn update_group(job: &mut Job, update: UpdateContainerGroup) -> ApiResult<Updated> {
    let mut request = UpdateRequest::new(update.name);
    (request.group, request.back, request.timeout_s) = (true, update.back, update.timeout_s);
    request.container = chosen_image(job, update.container, update.archive)?;
    let plan = plan_update(&mut job.client, &request)?;
    if !plan.steps.is_empty() {
        job.require_review();
    }
    job.approve(plan.preview())?;
    let mut updated = execute_saving(job, plan, true)?;
    updated.done = job.app.images.without_paths(&updated.done);
    Ok(updated)
}

/// The image of a request, as the client library names it.
fn chosen_image(
    job: &Job,
    container: Option<String>,
    archive: Option<ImageDigest>,
) -> ApiResult<Option<String>> {
    match (container, archive) {
        (Some(_), Some(_)) => Err(ApiError::invalid(
            "the request names two images: give `container` or `archive`",
        )),
        (Some(text), None) => registry_image(&job.who, text).map(Some),
        (None, Some(digest)) => {
            // A relative path would be taken for an image in a registry.
            let path = std::path::absolute(job.image_path(&digest)?);
            let path =
                path.map_err(|it| ApiError::internal(format!("cannot find the archive: {it}")))?;
            Ok(Some(path.display().to_string()))
        }
        (None, None) => Ok(None),
    }
}

/// Refuses a file. Like a URL, a registry that could be any service on the server's network needs an admin.
fn registry_image(who: &Principal, text: String) -> ApiResult<String> {
    let Reference::Registry(image) = text.parse().map_err(ApiError::invalid)? else {
        return Err(ApiError::invalid(
            "the image is a file, and the server reads none of its own: upload an archive, or name an image in a \
             registry",
        ));
    };
    let last_label = image.host().rsplit('.').next().unwrap_or_default();
    let is_dns_name = last_label.starts_with(|it: char| it.is_ascii_alphabetic());
    if image.is_loopback() || image.host().contains(':') || !is_dns_name {
        who.require(Admin, "a registry with an IP address or a port")?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_names_a_file_and_only_an_admin_an_address_or_a_port() {
        let admin = Principal::built_in("root");
        let operator = Principal {
            role: Operator,
            ..admin.clone()
        };
        for (text, statuses) in [
            ("app:17", [200, 200]),
            ("registry.example/team/app", [200, 200]),
            ("registry.example:5000/app", [403, 200]),
            ("192.0.2.1/app", [403, 200]),
            ("localhost/app", [403, 200]),
            ("/data/cluster.key", [400, 400]),
            ("app.tar", [400, 400]),
            ("dir:/data", [400, 400]),
        ] {
            let status =
                |who| registry_image(who, text.into()).map_or_else(|it| it.status, |_| 200);
            assert_eq!([&operator, &admin].map(status), statuses, "{text}");
        }
    }
}
