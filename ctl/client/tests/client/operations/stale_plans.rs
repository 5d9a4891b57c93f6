//! No destructive plan is carried out once its subject has been replaced or started.

use std::fs;

use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::apply::plan_apply;
use hearth_client::boards::key;
use hearth_client::edit::plan_edit;
use hearth_client::guests::{lifecycle, shutdown};
use hearth_client::upgrade::{UpgradePlan, Upgraded, plan_upgrade};
use hearth_client::{
    Client, Code, Plan, Preview, Result, groups, migrate, restore, save, services, snapshots,
    templates, volumes,
};

use super::rig::*;
use super::snapshots::take;
use super::upgrade::Host;

/// Makes a plan, lets `interfere` change the cluster, and checks that the execution is refused and changes nothing.
#[track_caller]
fn assert_stale<P: Plan>(
    (rig, client): (&Rig, &mut Client),
    plan: impl FnOnce(&mut Client) -> Result<P>,
    interfere: impl FnOnce(&Rig, &mut Client),
) {
    let plan = plan(client).unwrap();
    interfere(rig, client);
    rig.settle();
    let state = |client: &mut Client| (client.view().unwrap().state.index, rig.volumes());
    let before = state(client);
    assert_fails(plan.execute(client).map(drop), Code::StalePlan);
    assert_eq!(state(client), before);
}

fn run(plan: Result<impl Plan>, client: &mut Client) {
    plan.unwrap().execute(client).unwrap();
}

/// Deletes `db`, and creates a guest that is the same in every detail.
fn replace_db(rig: &Rig, client: &mut Client) {
    let was_running = rig.runs(DB);
    let owner = client.view().unwrap().owner(DB);
    rig.want(DB, Wanted::Stopped);
    run(lifecycle::plan_delete(client, "db"), client);
    apply(client, false).unwrap();
    rig.settle();
    if !was_running {
        rig.want(DB, Wanted::Stopped);
    }
    assert_eq!(client.view().unwrap().owner(DB), owner);
}

/// Gives the name `db` to the other guest.
fn rename_files_to_db(_: &Rig, client: &mut Client) {
    for (old, new) in [("db", "sql"), ("files", "db")] {
        super::edits::edit(client, old, serde_json::json!({ "rename": new })).unwrap();
    }
}

fn start_db(rig: &Rig, _: &mut Client) {
    rig.want(DB, Wanted::Running);
}

fn stop_db(rig: &Rig, _: &mut Client) {
    rig.want(DB, Wanted::Stopped);
}

fn snapshot_db(_: &Rig, client: &mut Client) {
    take(client, "db", "old").unwrap();
}

fn replace_snapshot(rig: &Rig, client: &mut Client) {
    run(
        snapshots::plan_delete(client, request!("guest": "db", "snapshot": "old")),
        client,
    );
    snapshot_db(rig, client);
}

fn add_volume(rig: &Rig, _: &mut Client) {
    rig.put(GAMMA, "old", "june", 1);
}

fn replace_volume(rig: &Rig, _: &mut Client) {
    rig.put(GAMMA, "old", "july", 2);
}

/// Gives the board without a copy of `db` a volume that such a copy would overwrite.
fn add_namesake(rig: &Rig, _: &mut Client) {
    rig.put(GAMMA, "data", "june", 1);
}

fn add_template(rig: &Rig, client: &mut Client) {
    run(
        templates::plan_add(
            client,
            request!("name": "base", "file": rig.path("seed.img")),
        ),
        client,
    );
}

fn replace_template(rig: &Rig, client: &mut Client) {
    run(
        templates::plan_delete(client, request!("name": "base")),
        client,
    );
    fs::write(rig.path("seed.img"), "other").unwrap();
    add_template(rig, client);
}

fn add_file(rig: &Rig, _: &mut Client) {
    fs::write(rig.path("out"), "somebody else's").unwrap();
}

fn add_service(_: &Rig, client: &mut Client) {
    let ports = [serde_json::json!({ "protocol": "tcp", "port": 80, "guest_port": 80 })];
    let request = request!("name": "www", "address": "10.7.0.50", "ports": ports, "to": ["db"]);
    run(services::plan_create(client, request), client);
}

fn replace_service(rig: &Rig, client: &mut Client) {
    run(services::plan_delete(client, "www"), client);
    add_service(rig, client);
}

fn add_group(rig: &Rig, client: &mut Client) {
    rig.append("[[group]]\nname = 'web'\nsize = 1\nmemory = 16\nkernel = 'count.elf'\n");
    run(plan_apply(client, request!("wait": false)), client);
    rig.settle();
}

fn replace_group(_: &Rig, client: &mut Client) {
    run(
        groups::plan_delete(client, request!("name": "web", "wait": "unlimited")),
        client,
    );
    run(plan_apply(client, request!("wait": false)), client);
}

/// Makes more events happen than the cluster remembers.
fn flood_events(rig: &Rig, client: &mut Client) {
    let guest = FILES;
    for wanted in [Wanted::Stopped, Wanted::Running].repeat(cluster_proto::limits::EVENTS / 2) {
        hearth_client::submit::submit(client, Operation::Want { guest, wanted }).unwrap();
    }
    rig.settle();
}

fn stop_files(rig: &Rig, _: &mut Client) {
    rig.want(FILES, Wanted::Stopped);
}

fn start_files(rig: &Rig, _: &mut Client) {
    rig.want(FILES, Wanted::Running);
}

fn renew_key(rig: &Rig, client: &mut Client) {
    key::renew(client.config()).unwrap();
    *client = rig.connect();
}

fn replace_former_key(_: &Rig, client: &mut Client) {
    run(key::plan_finish(client, true), client);
    key::renew(client.config()).unwrap();
}

/// An upgrade of gamma. Its execution also needs a host.
struct Upgrade<'a>(UpgradePlan, Host<'a>);

impl<'a> Upgrade<'a> {
    fn plan(rig: &'a Rig, client: &mut Client) -> Result<Self> {
        let host = Host::new(rig, 0);
        let plan = plan_upgrade(client, request!("board": "gamma", "all": true), &host)?;
        Ok(Self(plan, host))
    }
}

impl Plan for Upgrade<'_> {
    type Output = Upgraded;

    fn preview(&self) -> Preview {
        self.0.preview()
    }

    fn execute(self, client: &mut Client) -> Result<Upgraded> {
        self.0.execute(client, &self.1)
    }
}

/// Each row is a test: what is prepared, what is planned, and what happens before the execution.
macro_rules! table {
    ($($name:ident: [$($prepare:ident),*], |$rig:pat_param, $client:ident| $plan:expr, $interfere:ident;)*) => {$(
        #[test]
        fn $name() {
            let rig = &Rig::start();
            let client = &mut rig.connect();
            $($prepare(rig, client);)*
            let $rig = rig;
            assert_stale((rig, client), |$client| $plan, $interfere);
        }
    )*};
}

table! {
    stop_of_a_replaced_guest: [],
        |_, it| lifecycle::plan_power(it, request!("guest": "db", "action": "stop")), replace_db;
    stop_of_a_started_guest: [stop_db],
        |_, it| lifecycle::plan_power(it, request!("guest": "db", "action": "stop")), start_db;
    restart_of_a_replaced_guest: [],
        |_, it| lifecycle::plan_power(it, request!("guest": "db", "action": "restart")), replace_db;
    restart_of_a_started_guest: [stop_db],
        |_, it| lifecycle::plan_power(it, request!("guest": "db", "action": "restart")), start_db;
    forced_shutdown_of_a_replaced_guest: [],
        |_, it| shutdown::plan_shutdown(it, request!("guest": "db", "force_after_s": 1)), replace_db;
    deletion_of_a_replaced_guest: [stop_db], |_, it| lifecycle::plan_delete(it, "db"), replace_db;
    deletion_of_a_started_guest: [stop_db], |_, it| lifecycle::plan_delete(it, "db"), start_db;
    deletion_of_a_guest_that_has_taken_the_name: [stop_db, stop_files],
        |_, it| lifecycle::plan_delete(it, "db"), rename_files_to_db;
    deletion_with_volumes_of_a_replaced_guest: [stop_db],
        |_, it| lifecycle::plan_delete_with_volumes(it, "db"), replace_db;
    deletion_with_volumes_that_have_a_new_snapshot: [stop_db],
        |_, it| lifecycle::plan_delete_with_volumes(it, "db"), snapshot_db;
    edit_that_restarts_a_replaced_guest: [],
        |_, it| plan_edit(it, request!("guest": "db", "edit": { "add_nic": {} }, "restart": true)), replace_db;
    edit_that_restarts_a_started_guest: [stop_db],
        |_, it| plan_edit(it, request!("guest": "db", "edit": { "add_nic": {} }, "restart": true)), start_db;
    restore_of_a_replaced_guest: [],
        |rig, it| restore::plan_restore(it, request!("guest": "db", "file": rig.path("db.hearth"), "force": true)),
        replace_db;
    restore_of_a_started_guest: [stop_db],
        |rig, it| restore::plan_restore(it, request!("guest": "db", "file": rig.path("db.hearth"), "force": true)),
        start_db;
    rollback_of_a_replaced_guest: [snapshot_db],
        |_, it| snapshots::plan_rollback(it, request!("guest": "db", "snapshot": "old")), replace_db;
    rollback_of_a_started_guest: [snapshot_db, stop_db],
        |_, it| snapshots::plan_rollback(it, request!("guest": "db", "snapshot": "old")), start_db;
    rollback_to_a_replaced_snapshot: [snapshot_db],
        |_, it| snapshots::plan_rollback(it, request!("guest": "db", "snapshot": "old")), replace_snapshot;
    deletion_of_a_replaced_snapshot: [snapshot_db],
        |_, it| snapshots::plan_delete(it, request!("guest": "db", "snapshot": "old")), replace_snapshot;
    forcing_a_copy_of_a_replaced_guest: [stop_db],
        |_, it| volumes::plan_force(it, request!("guest": "db", "board": "beta")), replace_db;
    dropping_a_copy_of_a_replaced_guest: [],
        |_, it| volumes::plan_copies(it, request!("name": "data", "copies": 1)), replace_db;
    repair_of_a_replaced_guest: [],
        |_, it| volumes::plan_check(it, request!("name": "data", "repair": true)), replace_db;
    move_over_a_new_volume: [],
        |_, it| volumes::plan_move(it, request!("guest": "db", "to": "gamma")), add_namesake;
    migration_over_a_new_volume: [],
        |_, it| migrate::plan_migrate(it, request!("guest": "db", "to": "gamma")), add_namesake;
    removal_of_a_replaced_volume: [add_volume],
        |_, it| volumes::plan_remove(it, request!("name": "old")), replace_volume;
    import_over_a_replaced_volume: [add_volume],
        |rig, it| volumes::plan_import(it, request!("name": "old", "image": rig.path("seed.img"))), replace_volume;
    deletion_of_a_replaced_template: [add_template],
        |_, it| templates::plan_delete(it, request!("name": "base")), replace_template;
    export_over_a_new_file: [add_volume],
        |rig, it| volumes::plan_export(it, request!("name": "old", "file": rig.path("out"), "overwrite": true)),
        add_file;
    save_over_a_new_file: [],
        |rig, it| save::plan_save(it, request!("guest": "db", "file": rig.path("out"), "overwrite": true)), add_file;
    deletion_of_a_replaced_service: [add_service], |_, it| services::plan_delete(it, "www"), replace_service;
    deletion_of_a_replaced_group: [add_group], |_, it| groups::plan_delete(it, request!("name": "web")), replace_group;

    removal_of_a_replaced_key: [renew_key], |_, it| key::plan_finish(it, true), replace_former_key;
    upgrade_under_a_started_guest: [stop_files], |rig, it| Upgrade::plan(rig, it), start_files;
}

#[test]
fn apply_restarts_no_guest_that_has_replaced_the_planned_one() {
    let rig = &Rig::start();
    let client = &mut rig.connect();
    let plan = |client: &mut Client| {
        rig.edit("memory = 16", "memory = 24");
        plan_apply(client, request!("restart": true))
    };
    assert_stale((rig, client), plan, |rig, client| {
        rig.edit("memory = 24", "memory = 16");
        replace_db(rig, client);
        rig.edit("memory = 16", "memory = 24");
    });
}

#[test]
fn a_plan_for_a_service_outlasts_any_number_of_events() {
    let rig = &Rig::start();
    let client = &mut rig.connect();
    add_service(rig, client);
    let plan = services::plan_delete(client, "www");
    flood_events(rig, client);
    run(plan, client);
    assert_eq!(client.view().unwrap().state.services().count(), 0);
}

#[test]
fn a_plan_outlasts_what_happens_to_other_guests_and_a_migration_of_its_own() {
    let rig = &Rig::start();
    let client = &mut rig.connect();
    flood_events(rig, client);
    let plan = lifecycle::plan_power(client, request!("guest": "db", "action": "stop"));
    rig.want(FILES, Wanted::Stopped);
    run(lifecycle::plan_delete(client, "files"), client);
    apply(client, false).unwrap();
    run(
        migrate::plan_migrate(client, request!("guest": "db")),
        client,
    );
    run(plan, client);
    rig.settle();
    assert!(!rig.runs(DB));
}
