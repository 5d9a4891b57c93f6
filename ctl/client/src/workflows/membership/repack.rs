//! Gives running boards the boot package of a changed configuration, without a restart.

use std::net::Ipv4Addr;
use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::package::PackageOutline;
use cluster_proto::service::ServiceMessage;
use hearth_common::source::Source;
use hearth_pack::{AddressMap, Claim, FullClusterState};

use crate::cluster::wait::{wait_asking, wait_until};
use crate::operations::guests::addresses::kernel_address;
use crate::operations::load::check_configuration;
use crate::operations::lock;
use crate::plan::executor::refusal;
use crate::queries::status::leaderless::require_leader;
use crate::workflows::create::configuration;
use crate::workflows::kept_config;
use crate::workflows::upgrade::{Installer, UpgradeHost};
use crate::{Client, ClusterView, Code, Result, Waited, WithCode as _};

/// How long a board may take to report the package that it was told of.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the voters may take to change.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(60);

/// Checks an edited configuration, and that all boards but `except` can take its package while they run.
pub fn check(
    client: &mut Client,
    view: &ClusterView,
    host: &dyn UpgradeHost,
    edited: &Source,
    except: Option<BoardId>,
) -> Result<()> {
    kept_config::check_current(client, view)?;
    let (plan, lock) = check_configuration(client, edited)?;
    let wanted = plan.first_cluster_state().code(Code::InvalidRequest)?;
    lock::refuse_if_lost(&edited.path, view, &wanted)?;
    // The file does not know the addresses of guests and services that commands have made.
    let taken = AddressMap::of(&[], &view.state);
    let mut boards = plan.boards.iter().filter_map(Claim::board);
    boards
        .try_for_each(|it| taken.check(&it))
        .map_err(|why| refusal(Code::AlreadyExists, why))?;
    for (guest, definition) in view.state.all_definitions() {
        let own = kernel_address(&definition.command_line).map(|it| Ipv4Addr::from(it.address));
        let mut boards = plan
            .boards
            .iter()
            .filter_map(|it| Some(it.address?.address()));
        if let Some(taken) = boards.find(|it| Some(*it) == own) {
            let why = format!(
                "guest {} has {taken} on its command line: choose another address",
                view.guest_name(guest)
            );
            return Err(refusal(Code::AlreadyExists, why));
        }
    }
    require_leader(view)?;
    if lock.edition < view.state.settings.edition {
        let why = text!(
            "a newer configuration than this one has been applied. `hearth config pull` gets it"
        );
        return Err(refusal(Code::Conflict, why));
    }
    if wanted.settings.lease_ms != view.state.settings.lease_ms {
        let why = text!(
            "the boards do not have the file's `failover_timeout` yet. Run `hearth upgrade` first"
        );
        return Err(refusal(Code::Conflict, why));
    }
    let (current, _) = check_configuration(client, &Source::read(&edited.path)?)?;
    for (board, entry) in view.state.boards().filter(|it| Some(it.0) != except) {
        let name = &entry.name;
        if wanted.board(board).is_none() {
            let why = text!(
                "{name} is in the cluster, but not in the file. Run `hearth board remove {name}` first"
            );
            return Err(refusal(Code::Conflict, why));
        }
        if view.report(board).is_none() {
            let why = text!(
                "{name} does not answer, and needs a new boot package. Bring it back first. If it is gone for good, \
                 remove it from the file, and run `hearth apply` and `hearth upgrade`"
            );
            return Err(refusal(Code::Unreachable, why));
        }
        if view.has_other_settings(board, &current) {
            // They would get no trial boot, and the board nothing to go back to.
            let why = text!(
                "the file has other settings for {name} than it runs with. Run `hearth upgrade` first"
            );
            return Err(refusal(Code::Conflict, why));
        }
        if !entry.witness {
            Installer::new(client, view, board, host)?;
        }
    }
    Ok(())
}

/// Writes an edited configuration and its lock, and connects to its boards. Returns its initial state and its number.
pub fn write(client: &mut Client, edited: &Source) -> Result<(Box<FullClusterState>, u32)> {
    let (mut plan, mut lock) = check_configuration(client, edited)?;
    configuration::write(edited)?;
    plan.keep(&mut lock, &edited.path)?;
    client.reconnect()?;
    let wanted = plan.first_cluster_state().code(Code::InvalidRequest)?;
    Ok((wanted, lock.edition))
}

/// Repacks the boards and witnesses that answer and have another package than that of the `wanted` state.
pub fn run(
    client: &mut Client,
    host: &dyn UpgradeHost,
    wanted: &FullClusterState,
    edition: u32,
) -> Result<()> {
    let (view, package) = (client.view()?, PackageOutline::of(wanted, edition));
    for (board, entry) in wanted.boards() {
        let name = &entry.name;
        if view
            .report(board)
            .is_none_or(|it| it.status.manifest == package.digest)
        {
            continue;
        }
        if entry.witness && host.external_loader().is_none() {
            client.note(format!(
                "give witness {name} the new configuration, or a package of it, and restart it"
            ));
        } else {
            client.step(format!("{name}: gets its new boot package"));
            Installer::new(client, &view, board, host)?.install(client)?;
        }
        if view.answers(board) {
            announce(client, board, package)?;
        }
    }
    Ok(())
}

/// Tells a board of the package that it would start from next, until it reports that.
fn announce(client: &mut Client, board: BoardId, package: PackageOutline) -> Result<()> {
    let name = client.board_name(board);
    let waited = wait_asking(client, Some(REPORT_TIMEOUT), &mut |client, _| {
        client.send(board, &ServiceMessage::Repacked { package })?;
        let reported = client.peers(board)?.map(|it| it.status.manifest);
        let has_it = reported == Some(package.digest);
        Ok(Vec::from_iter((!has_it).then(|| {
            text!("{name} does not report its new package yet")
        })))
    })?;
    waited.code().map_or(Ok(()), |code| {
        Err(code.error(format!("{name} has not confirmed its new package")))
    })
}

/// Waits until exactly the voters of the `wanted` state vote.
pub fn wait_for_voters(client: &mut Client, wanted: &FullClusterState) -> Result<Waited> {
    let wanted = wanted.membership.boards();
    wait_until(client, Some(VOTERS_TIMEOUT), &mut |view| {
        let membership = &view.state.membership;
        let voters: BoardSet = membership.members().map(|it| it.1).collect();
        let has_changed =
            view.leader.is_some() && voters == wanted && membership.boards() == wanted;
        Vec::from_iter((!has_changed).then(|| "waiting for the voters to change".into()))
    })
}
