//! Recognises a guest whose firmware has found nothing to boot, by the end of its console's backlog.
//!
//! The backlog is read by position, so other readers lose nothing. None of the guest's text is shown.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::{CONSOLE_BYTES, ServiceMessage};
use cluster_proto::state::types::Phase;

use crate::{Client, ClusterView, Result, Text};

/// Where EDK2 ends when no boot option works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DeadEnd {
    Shell,
    NoBootableOption,
}

/// The symptom and what to do, if a guest is stuck in its firmware.
pub(crate) fn notes(client: &mut Client, view: &ClusterView, id: GuestId) -> Result<Vec<Text>> {
    let has_firmware = view.state.machine_options(id).has_firmware();
    let Some(guest) = view
        .state
        .guest(id)
        .filter(|it| has_firmware && it.phase == Phase::Running)
    else {
        return Ok(Vec::new());
    };
    let (symptom, by_hand) = match dead_end(&console_tail(client, guest.owner, id)?) {
        None => return Ok(Vec::new()),
        Some(DeadEnd::Shell) => (
            "it is in the UEFI shell",
            "`ls fs0:\\EFI` helps to find it, and typing its path starts it",
        ),
        Some(DeadEnd::NoBootableOption) => (
            "it waits at \"No bootable option\"",
            "press a key, and choose Boot Maintenance Manager, Boot From File",
        ),
    };
    Ok(vec![
        text!(
            "{symptom}: its firmware found nothing to boot. It needs a disk image for arm64 and UEFI, with \
             \\EFI\\BOOT\\BOOTAA64.EFI on its EFI partition, or an installer's `iso`"
        ),
        text!(
            "a system from another hypervisor may have its boot loader elsewhere. Open `hearth guest console {}`: \
             {by_hand}. Then `grub-install --removable` in the guest makes that permanent",
            guest.name
        ),
    ])
}

/// A guest's latest output; empty if its board does not answer.
fn console_tail(client: &mut Client, board: BoardId, guest: GuestId) -> Result<Vec<u8>> {
    // A read beyond the end returns only the end's position.
    let request = ServiceMessage::Listen {
        guest,
        from: u64::MAX,
    };
    let end = client.query(board, &request, |message| match message {
        ServiceMessage::Said {
            guest: of,
            from,
            bytes: [],
        } if of == guest => Some(from),
        ServiceMessage::Elsewhere { guest: of } if of == guest => Some(0),
        _ => None,
    })?;
    let Some(end @ 1..) = end else {
        return Ok(Vec::new());
    };
    let from = end.saturating_sub(CONSOLE_BYTES as u64);
    let tail = client.query(
        board,
        &ServiceMessage::Listen { guest, from },
        |message| match message {
            ServiceMessage::Said {
                guest: of, bytes, ..
            } if of == guest && !bytes.is_empty() => Some(bytes.to_vec()),
            _ => None,
        },
    )?;
    Ok(tail.unwrap_or_default())
}

/// Only the last line counts, since the guest may have been booted by hand.
fn dead_end(tail: &[u8]) -> Option<DeadEnd> {
    let text = without_escapes(&String::from_utf8_lossy(tail));
    let line = text.lines().map(str::trim).rfind(|it| !it.is_empty())?;
    let is_on_file_system = line.starts_with("FS") && line.contains("\\>");
    if line.starts_with("Shell>") || line.contains("to skip startup.nsh") || is_on_file_system {
        Some(DeadEnd::Shell)
    } else if line.contains("No bootable option")
        || line.contains("any key to enter the Boot Manager Menu")
    {
        Some(DeadEnd::NoBootableOption)
    } else {
        None
    }
}

/// Drops a terminal's control sequences. One that positions the cursor starts a new line.
pub(crate) fn without_escapes(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let mut plain = parts.next().unwrap_or_default().to_string();
    for part in parts {
        let from_command = part.trim_start_matches(|it: char| !it.is_ascii_alphabetic());
        if from_command.starts_with('H') {
            plain.push('\n');
        }
        plain.extend(from_command.chars().skip(1));
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_the_output_names_a_dead_end() {
        let no_option = "BdsDxe: No bootable option or device was found.\r\n\
                         BdsDxe: Press any key to enter the Boot Manager Menu.\r\n";
        for (output, expected) in [
            (
                "map\x1b[09;01H\x1b[1m\x1b[33mShell> \x1b[0m\x1b[09;08H",
                DeadEnd::Shell,
            ),
            (
                "Press ESC in 2 seconds to skip \x1b[1mstartup.nsh\x1b[0m or",
                DeadEnd::Shell,
            ),
            ("Shell> fs0:\r\nFS0:\\EFI\\> ", DeadEnd::Shell),
            (no_option, DeadEnd::NoBootableOption),
        ] {
            assert_eq!(dead_end(output.as_bytes()), Some(expected), "{output:?}");
            assert_eq!(dead_end(format!("{output}\r\nlogin: ").as_bytes()), None);
        }
        assert_eq!(dead_end(b"\xff\x1b[\xc3\x1b["), None);
    }
}
