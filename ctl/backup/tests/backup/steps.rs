//! What the tests do to a cluster besides backing it up.

use std::fs;

use hearth_client::create::{ContainerGuestRequest, plan_create, plan_from_container};
use hearth_client::snapshots::{SnapshotChanged, plan_take};
use hearth_client::{Client, Plan as _, Result, Wait};
use test_images::Image;

use super::rig::*;

pub fn take(client: &mut Client, guest: &str, name: &str) -> Result<SnapshotChanged> {
    plan_take(client, request!("guest": guest, "snapshot": name))?.execute(client)
}

pub fn rename(client: &mut Client, guest: &str, name: &str) {
    let plan =
        hearth_backup::plan_edit(client, request!("guest": guest, "edit": { "rename": name }));
    plan.unwrap().execute(client).unwrap();
}

/// Writes `app.tar` and `app.env`, and asks for a guest with these.
pub fn new_container(rig: &Rig<impl World>, name: &str) -> ContainerGuestRequest {
    Image::tiny("v1").write_archive(&rig.path("app.tar"));
    fs::write(rig.path("app.env"), "PASSWORD=hunter2-hunter2\r\n").unwrap();
    let mut request = ContainerGuestRequest::new(name, rig.path("app.tar").display().to_string());
    (request.kernel, request.initrd) = (Some(rig.path("count.elf")), Some(rig.path("seed.img")));
    (request.memory_mib, request.size_mib) = (Some(128), Some(32));
    (request.env_file, request.wait) = (Some(rig.path("app.env")), Some(Wait::Seconds(60)));
    request
}

pub fn create(client: &mut Client, request: &ContainerGuestRequest) {
    let plan = plan_from_container(client, request).unwrap();
    assert_eq!(plan.execute(client).unwrap().created.complete, Some(true));
}

/// Creates the guest `hub` with the volume that holds a server's key.
pub fn install_server(client: &mut Client) {
    let table = guest_table(
        "hub",
        "volume = 'hearth-key-0123456789abcdef', size = 1, copies = 2",
    );
    let origin = client.config().path.with_file_name("guest.toml");
    let request = request!("table": table, "origin": origin, "wait": "unlimited");
    client
        .with_key_volume(|it| plan_create(it, request)?.execute(it))
        .unwrap();
}
