//! A program for the client library of release 9d2b74e. It builds every request from all of its fields, makes every
//! plan, and previews and executes it. `tests/api/check` compiles it against that release and the current library.
//!
//! It is never run, so its values mean nothing. Do not change it: when it stops compiling, so do users' programs.
#![allow(dead_code, deprecated)]

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;

use hearth_client::{
    Cancellable, Client, Done, Environment, Loss, LossKind, Plan, Planned, Preview, Result,
    SnapshotName, VolumeSize, Wait,
};
use hearth_client::{
    apply, backup, boards, clone, create, groups, guests, ids, kept_config, migrate, power,
    protection, restore, save, scheduling, services, snapshots, templates, upgrade, volumes,
};

fn text() -> String {
    "text".into()
}

fn path() -> PathBuf {
    "path".into()
}

fn show(preview: Preview) {
    let Preview { steps, destroys } = preview;
    println!("{}\n{}", steps.join("\n"), destroys.join("\n"));
}

/// A program can handle all plans alike.
fn show_and_execute<P: Plan>(plan: P, client: &mut Client) -> Result<P::Output> {
    show(plan.preview());
    plan.execute(client)
}

/// A program can have plans of its own.
struct OwnPlan;

impl Plan for OwnPlan {
    type Output = Done;

    fn preview(&self) -> Preview {
        Preview {
            steps: vec![text()],
            destroys: vec![text()],
        }
    }

    fn execute(self, _: &mut Client) -> Result<Done> {
        Ok(Done {
            done: text(),
            complete: None,
            code: None,
            waits_for: vec![text()],
        })
    }
}

/// A program can store the parts of a plan, and put them together again.
fn stored_plan(
    request: volumes::RemoveRequest,
    client: &mut Client,
) -> Result<volumes::VolumeChanged> {
    let loss = Loss {
        kind: LossKind::Volume,
        subject: text(),
        board: Some(text()),
        volumes: vec![VolumeSize {
            name: text(),
            bytes: Some(1),
        }],
        snapshots: vec![SnapshotName {
            name: text(),
            id: 1,
        }],
        last_start: Some(1),
        fingerprint: None,
        text: text(),
    };
    let plan = Planned {
        request,
        steps: vec![text()],
        destroys: vec![loss],
    };
    show_and_execute(plan, client)
}

fn apply(client: &mut Client) -> Result<apply::Applied> {
    let request = apply::ApplyRequest {
        restart: false,
        timeout_s: 1,
        wait: false,
    };
    let plan: apply::ApplyPlan = apply::plan_apply(client, &request)?;
    let _: (&apply::ApplyRequest, &String, &apply::Applied, &Vec<Loss>) = (
        &plan.request,
        &plan.configuration,
        &plan.report,
        &plan.destroys,
    );
    show(plan.preview());
    plan.execute(client)
}

fn apply_replace_board(client: &mut Client) -> Result<apply::Applied> {
    let request = apply::ReplaceBoardRequest { board: text() };
    let plan: Planned<apply::ReplaceBoardRequest> = apply::plan_replace_board(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn backup(client: &mut Client) -> Result<backup::BackedUp> {
    let request = backup::BackupRequest {
        guests: vec![text()],
        full: false,
    };
    let plan: Planned<backup::BackupRequest> = backup::plan_backup(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn backup_prune(client: &mut Client) -> Result<backup::Pruned> {
    let request = backup::PruneRequest {
        forget: vec![text()],
    };
    let plan: Planned<backup::PruneRequest> = backup::plan_prune(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn backup_restore(client: &mut Client) -> Result<backup::Restored> {
    let request = backup::RestoreRequest {
        guest: text(),
        backup: backup::Selection {
            number: Some(1),
            before: Some(1),
        },
        from_cluster: Some(text()),
        name: Some(text()),
        addresses: vec![Ipv4Addr::UNSPECIFIED],
        stopped: false,
        start: false,
    };
    let plan: Planned<backup::RestoreRequest> = backup::plan_restore(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn backup_restore_site(client: &mut Client) -> Result<backup::Restored> {
    let request = backup::RestoreSiteRequest {
        before: Some(1),
        from_cluster: Some(text()),
        stopped: false,
    };
    let plan: Planned<backup::RestoreSiteRequest> = backup::plan_restore_site(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn drain(client: &mut Client) -> Result<Done> {
    let request = boards::drain::DrainRequest {
        board: text(),
        downtime_ms: Some(1),
        wait: Wait::Seconds(1),
    };
    let plan: boards::drain::DrainPlan = boards::drain::plan_drain(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn failover_reform(client: &mut Client) -> Result<Done> {
    let request = boards::failover::ReformRequest {
        board: text(),
        lost: vec![text()],
    };
    let plan: boards::failover::ReformPlan = boards::failover::plan_reform(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn key_finish(client: &mut Client) -> Result<Done> {
    let plan: boards::key::FinishRotationPlan = boards::key::plan_finish(client, false)?;
    show(plan.preview());
    plan.execute(client)
}

fn clone(client: &mut Client) -> Result<clone::Cloned> {
    let request = clone::CloneRequest {
        guest: text(),
        name: text(),
        snapshot: Some(text()),
        addresses: vec![Ipv4Addr::UNSPECIFIED],
        stopped: false,
        wait: Some(Wait::Seconds(1)),
        no_freeze: false,
        start: false,
    };
    let plan: Planned<clone::CloneRequest> = clone::plan_clone(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn create(client: &mut Client) -> Result<create::Created> {
    let request = create::CreateGuestRequest {
        table: text(),
        origin: path(),
        stopped: false,
        wait: Some(Wait::Seconds(1)),
    };
    let plan: Planned<create::CreateGuestRequest> = create::plan_create(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn create_from_image(client: &mut Client) -> Result<create::CreatedFromImage> {
    let request = create::ImageGuestRequest {
        name: text(),
        image: Some(text()),
        template: Some(text()),
        iso: Some(text()),
        sha256: Some(text()),
        raw: false,
        memory_mib: Some(1),
        size_mib: Some(1),
        vcpus: Some(1),
        priority: Some(1),
        protect: Some(text()),
        address: Some(text()),
        board: Some(text()),
        copies: Some(1),
        firmware: Some(path()),
        user: Some(text()),
        ssh_keys: vec![text()],
        packages: vec![text()],
        user_data: Some(path()),
        save: false,
        stopped: false,
        wait: Some(Wait::Seconds(1)),
    };
    let plan: Planned<create::ImageGuestRequest> = create::plan_from_image(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn groups_change(client: &mut Client) -> Result<Done> {
    let request = groups::GroupRequest {
        name: text(),
        size: Some(groups::SizeRange { min: 1, max: 1 }),
        busy_percent: Some(1),
        addresses: Some(text()),
        from: Some(text()),
        restart: false,
        wait: Wait::Seconds(1),
    };
    let plan: groups::GroupPlan = groups::plan_change(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn groups_delete(client: &mut Client) -> Result<Done> {
    let request = groups::DeleteGroupRequest {
        name: text(),
        wait: Wait::Seconds(1),
    };
    let plan: groups::DeleteGroupPlan = groups::plan_delete(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn lifecycle_delete(client: &mut Client) -> Result<Done> {
    let plan: guests::lifecycle::DeleteGuestPlan = guests::lifecycle::plan_delete(client, &text())?;
    show(plan.preview());
    plan.execute(client)
}

fn lifecycle_power(client: &mut Client) -> Result<Done> {
    let request = guests::lifecycle::PowerRequest {
        guest: text(),
        action: guests::lifecycle::PowerAction::Start,
        force: false,
        wait: Wait::Seconds(1),
    };
    let plan: guests::lifecycle::PowerPlan = guests::lifecycle::plan_power(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn shutdown(client: &mut Client) -> Result<Done> {
    let request = guests::shutdown::ShutdownRequest {
        guest: text(),
        reboot: false,
        force_after_s: Some(1),
        wait: Wait::Seconds(1),
    };
    let plan: guests::shutdown::ShutdownPlan = guests::shutdown::plan_shutdown(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn migrate(client: &mut Client) -> Result<migrate::MigrationReport> {
    let request = migrate::MigrateRequest {
        guest: text(),
        to: Some(text()),
        downtime_ms: Some(1),
        wait: Wait::Seconds(1),
    };
    let plan: Planned<migrate::MigrateRequest> = migrate::plan_migrate(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn power_shutdown(client: &mut Client) -> Result<power::ClusterShutdownReport> {
    let request = power::ClusterShutdownRequest {
        force_after_s: Some(1),
        wake_after_s: Some(1),
        wait: Wait::Seconds(1),
    };
    let plan: power::ClusterShutdownPlan = power::plan_shutdown(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn protection_protect(client: &mut Client) -> Result<protection::ProtectionReport> {
    let request = protection::ProtectRequest {
        guest: text(),
        kind: ids::ProtectionKind::None,
        wait: Wait::Seconds(1),
    };
    let plan: protection::ProtectPlan = protection::plan_protect(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn restore(client: &mut Client) -> Result<Cancellable<restore::Restored>> {
    let request = restore::RestoreRequest {
        guest: text(),
        file: path(),
        to: Some(text()),
        force: false,
    };
    let plan: restore::RestorePlan = restore::plan_restore(client, &request)?;
    let _: &Planned<restore::RestoreRequest> = &plan.planned;
    show(plan.preview());
    plan.execute(client)
}

fn save(client: &mut Client) -> Result<Cancellable<save::SaveReport>> {
    let request = save::SaveRequest {
        guest: text(),
        file: path(),
        overwrite: false,
    };
    let plan: Planned<save::SaveRequest> = save::plan_save(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn balance_rebalance(client: &mut Client) -> Result<scheduling::balance::Rebalanced> {
    let plan: scheduling::balance::RebalancePlan =
        scheduling::balance::plan_rebalance(client, Wait::Seconds(1))?;
    show(plan.preview());
    plan.execute(client)
}

fn scale(client: &mut Client) -> Result<scheduling::scale::Scaled> {
    let request = scheduling::scale::ScaleRequest {
        guest: text(),
        cpu_cap: Some(1),
        weight: Some(1),
        auto: Some(scheduling::scale::AutoCap::Between { least: 1, most: 2 }),
        wait: Wait::Seconds(1),
    };
    let plan: scheduling::scale::ScalePlan = scheduling::scale::plan_scale(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn services_create(client: &mut Client) -> Result<Done> {
    let request = services::ServiceRequest {
        name: text(),
        address: Ipv4Addr::UNSPECIFIED,
        vlan: Some(1),
        ports: vec![services::Port {
            protocol: services::PortProtocol::Tcp,
            port: 1,
            guest_port: 1,
        }],
        to: vec![text()],
        sticky: false,
        http: Some(text()),
        check_port: Some(1),
        replace: false,
        wait: Wait::Seconds(1),
    };
    let plan: services::ServicePlan = services::plan_create(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn services_delete(client: &mut Client) -> Result<Done> {
    let plan: services::DeleteServicePlan = services::plan_delete(client, &text())?;
    show(plan.preview());
    plan.execute(client)
}

fn snapshots_delete(client: &mut Client) -> Result<snapshots::SnapshotChanged> {
    let request = snapshots::DeleteSnapshotRequest {
        guest: text(),
        snapshot: text(),
    };
    let plan: Planned<snapshots::DeleteSnapshotRequest> = snapshots::plan_delete(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn snapshots_rollback(client: &mut Client) -> Result<snapshots::RolledBack> {
    let request = snapshots::RollbackRequest {
        guest: text(),
        snapshot: text(),
        keep_as: Some(text()),
        stopped: false,
    };
    let plan: Planned<snapshots::RollbackRequest> = snapshots::plan_rollback(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn snapshots_take(client: &mut Client) -> Result<snapshots::SnapshotChanged> {
    let request = snapshots::TakeSnapshotRequest {
        guest: text(),
        snapshot: text(),
        no_freeze: false,
    };
    let plan: Planned<snapshots::TakeSnapshotRequest> = snapshots::plan_take(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn templates_add(client: &mut Client) -> Result<templates::TemplateChanged> {
    let request = templates::AddTemplateRequest {
        name: text(),
        file: Some(path()),
        raw: false,
    };
    let plan: Planned<templates::AddTemplateRequest> = templates::plan_add(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn templates_delete(client: &mut Client) -> Result<templates::TemplateChanged> {
    let request = templates::DeleteTemplateRequest { name: text() };
    let plan: Planned<templates::DeleteTemplateRequest> = templates::plan_delete(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn upgrade_convert(client: &mut Client) -> Result<upgrade::Converted> {
    let request = upgrade::ConvertRequest {
        boards: vec![text()],
    };
    let plan: upgrade::ConvertPlan = upgrade::plan_convert(client, &request)?;
    let _: (&upgrade::ConvertRequest, &upgrade::Converted) = (&plan.request, &plan.report);
    show(plan.preview());
    plan.execute(client)
}

fn upgrade(client: &mut Client, host: &dyn upgrade::UpgradeHost) -> Result<upgrade::Upgraded> {
    let request = upgrade::UpgradeRequest {
        board: Some(text()),
        all: false,
        trial_timeout_s: 1,
    };
    let plan: upgrade::UpgradePlan = upgrade::plan_upgrade(client, &request, host)?;
    let _: (&upgrade::UpgradeRequest, &String, &upgrade::Upgraded) =
        (&plan.request, &plan.configuration, &plan.report);
    show(plan.preview());
    plan.execute(client, host)
}

fn volumes_check(client: &mut Client) -> Result<volumes::CheckReport> {
    let request = volumes::CheckRequest {
        name: text(),
        repair: false,
        wait: Wait::Seconds(1),
    };
    let plan: Planned<volumes::CheckRequest> = volumes::plan_check(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn volumes_copies(client: &mut Client) -> Result<Done> {
    let request = volumes::CopiesRequest {
        name: text(),
        copies: 1,
        to: Some(text()),
        from: Some(text()),
        wait: Wait::Seconds(1),
    };
    let plan: Planned<volumes::CopiesRequest> = volumes::plan_copies(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn volumes_create(client: &mut Client) -> Result<volumes::VolumeChanged> {
    let request = volumes::CreateVolumeRequest {
        name: text(),
        bytes: Some(1),
        image: Some(path()),
        raw: false,
        template: Some(text()),
        thin: false,
        boards: vec![text()],
        copies: Some(1),
        wait: Wait::Seconds(1),
    };
    let plan: Planned<volumes::CreateVolumeRequest> = volumes::plan_create(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn volumes_diff(client: &mut Client) -> Result<volumes::Difference> {
    let request = volumes::DiffRequest {
        name: text(),
        from: text(),
        to: text(),
        file: Some(path()),
        overwrite: false,
        boards: vec![text()],
    };
    let plan: Planned<volumes::DiffRequest> = volumes::plan_diff(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn volumes_export(client: &mut Client) -> Result<volumes::Exported> {
    let request = volumes::ExportRequest {
        name: text(),
        snapshot: Some(text()),
        file: path(),
        overwrite: false,
        salvage: false,
        boards: vec![text()],
    };
    let plan: Planned<volumes::ExportRequest> = volumes::plan_export(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn volumes_force(client: &mut Client) -> Result<Done> {
    let request = volumes::ForceRequest {
        guest: text(),
        board: text(),
    };
    let plan: Planned<volumes::ForceRequest> = volumes::plan_force(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn volumes_grow(client: &mut Client) -> Result<volumes::Grown> {
    let request = volumes::GrowRequest {
        name: text(),
        bytes: 1,
        boards: vec![text()],
        wait: Wait::Seconds(1),
    };
    let plan: Planned<volumes::GrowRequest> = volumes::plan_grow(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn volumes_import(client: &mut Client) -> Result<volumes::VolumeChanged> {
    let request = volumes::ImportRequest {
        name: text(),
        image: path(),
        raw: false,
        boards: vec![text()],
    };
    let plan: Planned<volumes::ImportRequest> = volumes::plan_import(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn volumes_move(client: &mut Client) -> Result<Done> {
    let request = volumes::MoveRequest {
        guest: text(),
        to: Some(text()),
        from: Some(text()),
        wait: Wait::Seconds(1),
    };
    let plan: Planned<volumes::MoveRequest> = volumes::plan_move(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn volumes_remove(client: &mut Client) -> Result<volumes::VolumeChanged> {
    let request = volumes::RemoveRequest {
        name: text(),
        boards: vec![text()],
    };
    let plan: Planned<volumes::RemoveRequest> = volumes::plan_remove(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn volumes_snapshot(client: &mut Client) -> Result<volumes::VolumeChanged> {
    let request = volumes::SnapshotRequest {
        name: text(),
        snapshot: text(),
        boards: vec![text()],
        wait: Wait::Seconds(1),
        no_freeze: false,
    };
    let plan: Planned<volumes::SnapshotRequest> = volumes::plan_snapshot(client, &request)?;
    show(plan.preview());
    plan.execute(client)
}

fn backup_trial(client: &mut Client) -> Result<backup::Tried> {
    let plan = Planned::lossless(backup::TrialRequest { guest: text() });
    show(plan.preview());
    plan.execute(client)
}

fn backup_verify(client: &mut Client) -> Result<backup::Verified> {
    let plan = Planned::lossless(backup::VerifyRequest {
        guest: Some(text()),
        all: false,
    });
    show(plan.preview());
    plan.execute(client)
}

fn failover_arm(client: &mut Client) -> Result<Done> {
    let request = boards::failover::ArmRequest {
        board: Some(text()),
        armed: false,
    };
    boards::failover::set_armed(client, &request)
}

fn kept_config_pull(environment: Environment) -> Result<kept_config::Pulled> {
    let request = kept_config::PullRequest {
        cluster: text(),
        from: vec![SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 1)],
        key: path(),
        to: path(),
    };
    kept_config::pull(&request, environment)
}

fn backup_restore_to_files(store: &backup::Store) -> Result<backup::WrittenFiles> {
    let request = backup::RestoreToFilesRequest {
        guest: text(),
        backup: backup::Selection {
            number: None,
            before: None,
        },
        volume: Some(text()),
        to: path(),
        format: Some(backup::FileFormat::Raw),
        overwrite: false,
    };
    store.restore_to_files(&request)
}

fn backup_store_prune(store: &backup::Store) -> Result<Planned<backup::PruneRequest>> {
    store.plan_prune(&backup::PruneRequest {
        forget: vec![text()],
    })
}
