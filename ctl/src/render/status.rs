//! The screen of `hearth status`, and the table of `hearth guest list`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use cluster_proto::ids::Epoch;
use hearth_client::Text;
use hearth_client::guest_agent::ClaimedAddress;
use hearth_client::guests::addresses::GuestAddress;
use hearth_client::ids::{FormatId, ManagerId, TroubleId};
use hearth_client::status::{ClusterStatus, GuestList, GuestStatus, TrialId};
use hearth_common::plural::counted;
use hearth_pack::Size;

use super::groups::write_groups;
use super::services::write_services;
use super::table::{self, or_dash, percent_cell};
use super::time::LocalTime;
use super::{Render, VERBOSE, row, write_lines};

/// A longer note would make its table wrap, so it goes below.
const MAX_NOTE_WIDTH: usize = 40;

impl Render for ClusterStatus {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = if self.well { "well" } else { "NOT WELL" };
        let lab = self.lab.iter().map(|lab| format!(" in lab {lab}"));
        let lab: String = lab.collect();
        writeln!(f, "cluster {}{lab}: {state}", self.cluster)?;
        write_lines(f, "  ! ", &self.troubles)?;
        write_lines(f, "  - ", &self.notes)?;
        let (present, needed) = (self.quorum.present, self.quorum.needed);
        let margin = match present.checked_sub(needed) {
            None => String::new(),
            Some(0) => ": none to spare".into(),
            Some(spare) => format!(": {spare} to spare"),
        };
        match &self.leader {
            Some(leader) if VERBOSE.get() => write!(f, "leader {leader}, term {}", self.term)?,
            Some(leader) => write!(f, "leader {leader}")?,
            None => write!(f, "no leader, according to {}", self.told_by)?,
        }
        let voters = counted(self.quorum.voters, "voter");
        writeln!(f, "; {present} of {voters} online, {needed} needed{margin}")?;
        write_versions(f, self)?;
        writeln!(f)?;
        write_boards(f, self)?;
        write_links(f, self)?;
        let gaps = self.in_the_clear.iter();
        write_lines(f, "", gaps.filter(|it| !self.troubles.contains(it)))?;
        writeln!(f)?;
        write_guests(f, &self.guests, ["WANTED", "PRIORITY"], &self.troubles)?;
        if !self.services.is_empty() {
            writeln!(f)?;
            write_services(f, &self.services)?;
        }
        if !self.groups.is_empty() {
            writeln!(f)?;
            write_groups(f, &self.groups)?;
        }
        write_pools(f, self)?;
        write_disks(f, self)?;
        write_protected(f, self)?;
        write_backups(f, self)
    }
}

/// Writes one line for each version that is in use.
fn write_versions(f: &mut fmt::Formatter<'_>, status: &ClusterStatus) -> fmt::Result {
    let mut names = BTreeMap::from([(&status.tool_version, vec!["this tool"])]);
    for board in &status.boards {
        if let Some(version) = &board.version {
            names.entry(version).or_default().push(&board.name);
        }
    }
    for (version, names) in names {
        writeln!(f, "version {version}: {}", names.join(", "))?;
    }
    Ok(())
}

fn write_boards(f: &mut fmt::Formatter<'_>, status: &ClusterStatus) -> fmt::Result {
    let mut rows =
        table::headed("BOARD | STATE | VOTE | MEMORY FREE | CORES | BUSY | BOOT | GUESTS");
    for board in &status.boards {
        let role = if board.witness { "witness, " } else { "" };
        let mut state = format!("{role}{}", board.state);
        for (on, word) in [
            (board.leads, "leads"),
            (board.drained, "drained"),
            (board.disarmed, "disarmed"),
            (board.rebooted, "rebooted"),
            (!board.answers, "no answer"),
        ] {
            if on {
                state = format!("{state}, {word}");
            }
        }
        let memory = match board.memory_mib {
            0 => "-".to_string(),
            all => format!("{} of {all} MiB", board.memory_free_mib),
        };
        rows.push(row![
            board.name,
            state,
            if board.votes { "yes" } else { "no" },
            memory,
            or_dash((board.cores > 0).then_some(board.cores)),
            percent_cell(board.busy_percent),
            board.life.as_ref().map_or("-", |life| &life[..8]),
            board.guests.join(" "),
        ]);
    }
    table::drop_unless_verbose(&mut rows, "BOOT");
    table::write(f, &rows)
}

fn write_pools(f: &mut fmt::Formatter<'_>, status: &ClusterStatus) -> fmt::Result {
    let mut rows = table::headed("POOL | SIZE | USED | FREE | FULL | LAST SCRUB");
    for board in &status.boards {
        let storage = board.storage.as_ref();
        let Some(pool) = storage.filter(|it| it.format == FormatId::Pool) else {
            continue;
        };
        let show = |at: u64| LocalTime::now().show(at.saturating_mul(1000));
        let mut scrub = or_dash(pool.last_scrub.map(show));
        scrub.extend(pool.scrub_percent.map(|it| format!(" (scrubbing: {it} %)")));
        rows.push(row![
            board.name,
            Size(pool.bytes),
            Size(pool.used_bytes),
            Size(pool.free_bytes),
            format!("{} %", pool.full_percent()),
            scrub
        ]);
    }
    table::write_section(f, &rows)
}

fn write_disks(f: &mut fmt::Formatter<'_>, status: &ClusterStatus) -> fmt::Result {
    let mut rows = table::headed("DISK | KIND | READ | WRITE | FLUSH | WRITTEN SINCE BOOT");
    for board in &status.boards {
        if let Some(io) = board.disk_io() {
            let [read, write, flush] = [io.read, io.write, io.flush].map(or_dash);
            rows.push(row![
                board.name,
                io.kind(),
                read,
                write,
                flush,
                Size(io.written_bytes)
            ]);
        }
    }
    table::drop_if_all(&mut rows, "FLUSH", "-");
    table::write_section(f, &rows)
}

fn write_protected(f: &mut fmt::Formatter<'_>, status: &ClusterStatus) -> fmt::Result {
    let mut rows =
        table::headed("PROTECTED | KIND | STANDBY | STATE | LAG | CHECKPOINTS | DELAY | COST");
    for guest in status.guests.iter().filter(|it| it.protection.is_wanted()) {
        let it = &guest.protection;
        let standby = it.backup.as_deref().unwrap_or("-");
        let mut row = row![guest.name, it.kind, standby, it.progress()];
        if let Some(rates) = &it.measured.checkpoints {
            row.extend(rates.cells());
            let hint = || format!("writes too fast: `hearth why {}`", guest.name);
            row.extend(rates.is_too_fast().then(hint));
        }
        rows.push(row);
    }
    table::write_section(f, &rows)
}

fn write_backups(f: &mut fmt::Formatter<'_>, status: &ClusterStatus) -> fmt::Result {
    let local = LocalTime::now();
    let show =
        |time: Option<u64>| time.map_or("never".into(), |it| local.show(it.saturating_mul(1000)));
    let mut rows = table::headed("BACKED UP | SCHEDULE | LAST GOOD | RESTORE TRIED | NOTE");
    for guest in &status.guests {
        let Some(last) = &guest.last_backup else {
            continue;
        };
        let outcome = match last.trial {
            Some(TrialId::Passed) if last.trial_partial => " (passed, partial)".into(),
            Some(TrialId::BootedOnly) => " (booted only)".into(),
            trial => trial.map(|it| format!(" ({it})")).unwrap_or_default(),
        };
        let overdue = last.overdue.then(|| "OVERDUE".to_string());
        let failed = last
            .is_failing()
            .then(|| format!("failed at {}", show(last.failed)));
        rows.push(row![
            guest.name,
            or_dash(last.schedule.as_ref()),
            match last.time.is_none() && status.trouble_ids.contains(&TroubleId::BackupDamaged) {
                true => "in doubt".into(),
                false => show(last.time),
            },
            show(last.trial_time) + &outcome,
            Vec::from_iter(overdue.into_iter().chain(failed)).join("; "),
        ]);
    }
    table::write_section(f, &rows)
}

/// Writes a table of guests, without the `omitted` columns and those that tell nothing about any guest. Long notes go
/// below the table, unless they are among the troubles that were written `above` it.
fn write_guests(
    f: &mut fmt::Formatter<'_>,
    guests: &[GuestStatus],
    omitted: [&str; 2],
    above: &[Text],
) -> fmt::Result {
    if guests.is_empty() {
        return writeln!(f, "no guests");
    }
    let mut rows = table::headed(
        "GUEST | WANTED | STATE | BOARD | EPOCH | PRIORITY | VCPUS | USED | WAITED | MEMORY | ADDRESS | MANAGER | NOTE",
    );
    let mut below = Vec::new();
    for guest in guests {
        let mut note = guest.note();
        let line = format!("guest {}: {note}", guest.name);
        if note.len() > MAX_NOTE_WIDTH && above.iter().any(|it| *it == line) {
            note = "see above".into();
        } else if note.len() > MAX_NOTE_WIDTH {
            note = "see below".into();
            below.push(line);
        }
        rows.push(row![
            guest.name,
            guest.wanted,
            guest.state_text(),
            or_dash(guest.board.as_ref()),
            Epoch(guest.epoch),
            guest.priority,
            guest.vcpus,
            percent_cell(guest.cpu_used_percent),
            percent_cell(guest.cpu_waited_percent),
            format!("{} MiB", guest.ram_mib),
            address_cell(&guest.addresses, &guest.agent_addresses),
            guest.manager,
            note,
        ]);
    }
    for heading in omitted {
        table::drop_if(&mut rows, heading, |_| true);
    }
    table::drop_unless_verbose(&mut rows, "EPOCH");
    table::drop_if_all(&mut rows, "ADDRESS", &address_cell(&[], &[]));
    table::drop_if_all(&mut rows, "MANAGER", ManagerId::File.as_str());
    table::write(f, &rows)?;
    write_lines(f, "  - ", below)
}

/// Writes who hears whom: a row for each board that has answered, and a column for each board.
fn write_links(f: &mut fmt::Formatter<'_>, status: &ClusterStatus) -> fmt::Result {
    if status.boards.len() < 2 {
        return Ok(());
    }
    let names = || status.boards.iter().map(|it| it.name.as_str());
    let mut rows = table::headed("HEARS");
    rows[0].extend(names().map(String::from));
    for name in names() {
        let Some(heard) = status.links.hears.get(name) else {
            continue;
        };
        let paths = status.links.by.get(name);
        let cell = |other: &str| match (heard.get(other), paths.and_then(|it| it.get(other))) {
            (None, _) => ".",
            (Some(false), _) => "NO",
            (Some(true), Some(path)) if path != "both" => path.as_str(),
            (Some(true), _) => "yes",
        };
        let cells = [name].into_iter().chain(names().map(cell));
        rows.push(cells.map(String::from).collect());
    }
    writeln!(f)?;
    table::write(f, &rows)
}

impl Render for GuestList {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_guests(f, &self.guests, ["USED", "WAITED"], &[])
    }
}

/// Addresses for a table. Link-local IPv6 addresses, which nearly every guest has, are left out beside others.
/// Of an agent's claims only the first few are shown that add something about a NIC.
fn address_cell(addresses: &[GuestAddress], claims: &[ClaimedAddress]) -> String {
    const MAX_CLAIMS: usize = 2;
    let is_link_local = |it: &IpAddr| matches!(it, IpAddr::V6(it) if it.is_unicast_link_local());
    let (local, others): (Vec<_>, Vec<_>) = addresses
        .iter()
        .map(|it| it.address)
        .partition(is_link_local);
    let shown = if others.is_empty() { local } else { others };
    let claims = claims.iter().filter(|it| {
        it.nic.is_some() && !is_link_local(&it.address) && !shown.contains(&it.address)
    });
    let claims = claims
        .take(MAX_CLAIMS)
        .map(|it| format!("{}(agent)", it.address));
    let shown: Vec<_> = shown.iter().map(IpAddr::to_string).chain(claims).collect();
    or_dash((!shown.is_empty()).then(|| shown.join(",")))
}

#[cfg(test)]
mod tests {
    use cluster_proto::service::load::{BoardLoad, GuestLoad};
    use cluster_proto::state::types::Reason;
    use hearth_client::testing::{GAMMA, Scene, WEB};

    use super::*;
    use crate::render;

    /// What is shown of the guest `web`.
    fn web(scene: &Scene) -> String {
        let shown = render::text(&ClusterStatus::of("home", &scene.0));
        let mut lines = shown.lines().map(str::to_string);
        lines.find(|line| line.starts_with("web ")).expect("a row")
    }

    #[test]
    fn an_agents_addresses_are_marked_and_few() {
        let claims = [1, 2, 3, 4].map(|host| ClaimedAddress {
            interface: "eth0".into(),
            nic: (host > 1).then_some(0),
            address: [10, 0, 0, host].into(),
        });
        assert_eq!(
            address_cell(&[], &claims),
            "10.0.0.2(agent),10.0.0.3(agent)"
        );
    }

    #[test]
    fn the_losses_that_are_survived_are_counted() {
        let mut status = ClusterStatus::of("home", &Scene::new().0);
        (status.quorum.voters, status.quorum.needed) = (7, 4);
        for (present, text) in [
            (7, ": 3 to spare"),
            (5, ": 1 to spare"),
            (4, ": none to spare"),
            (3, ""),
        ] {
            status.quorum.present = present;
            let line = format!("{present} of 7 voters online, 4 needed{text}\n");
            assert!(render::text(&status).contains(&line), "{status:?}");
        }
    }

    #[test]
    fn a_lab_is_not_taken_for_real_boards() {
        let mut status = ClusterStatus::of("home", &Scene::new().0);
        assert!(render::text(&status).starts_with("cluster home: "));
        status.lab = Some("demo".into());
        assert!(render::text(&status).starts_with("cluster home in lab demo: "));
    }

    #[test]
    fn a_guest_that_moves_is_shown_with_its_destination() {
        let mut scene = Scene::new();
        assert!(web(&scene).ends_with("400 MiB"), "{}", web(&scene));
        scene.migrate(GAMMA);
        let shown = web(&scene);
        assert!(shown.contains("running  alpha"), "{shown}");
        assert!(shown.ends_with("400 MiB  migrating to gamma"), "{shown}");
        let status = ClusterStatus::of("home", &scene.0);
        assert_eq!(status.guests[0].moves_to.as_deref(), Some("gamma"));
        assert_eq!(status.guests[0].trouble, None);
        scene.abort_migration(Reason::NotConverged);
        assert!(web(&scene).ends_with("see below"));
        let shown = render::text(&ClusterStatus::of("home", &scene.0));
        assert!(
            shown.ends_with(
                "web: its last migration was aborted: it wrote to its memory faster than that could be copied\n"
            ),
            "{shown}"
        );
        scene.migrate(GAMMA);
        scene.hand_over(true, Reason::None);
        let shown = web(&scene);
        assert!(shown.ends_with("400 MiB  starting on gamma"), "{shown}");
    }

    #[test]
    fn what_boards_say_stands_in_the_tables() {
        let mut status = ClusterStatus::of("home", &Scene::new().0);
        let row = |status: &ClusterStatus, name: &str| {
            let text = render::text(status);
            let mut rows = text.lines().map(str::to_string);
            rows.find(|row| row.starts_with(name)).expect("a row")
        };
        let web = row(&status, "web ");
        assert!(web.contains("1      -     -       400 MiB"), "{web}");
        let of = |guest| GuestLoad {
            guest,
            used: 512,
            waited: 406,
        };
        let mut load = BoardLoad {
            cores: 4,
            used: 3_840,
            memory_free_mib: 100,
            guests: [of(WEB)].into_iter().collect(),
        };
        status.add_load("alpha", &load);
        load.guests[0].used = 0;
        status.add_load("beta", &load);
        assert!(row(&status, "alpha ").contains("4      96 %  "));
        assert!(row(&status, "gamma ").ends_with("4      -"));
        let web = row(&status, "web ");
        assert!(web.contains("1      51 %  41 %    400 MiB"), "{web}");
        let json = serde_json::to_value(&status).unwrap();
        assert_eq!(json["boards"][0]["busy_percent"], 96.0);
        assert_eq!(json["boards"][2]["busy_percent"], serde_json::Value::Null);
        assert_eq!(json["guests"][0]["cpu_used_percent"], 51.2);
        assert_eq!(json["guests"][0]["cpu_waited_percent"], 40.6);
    }
}
