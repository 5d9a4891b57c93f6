//! What makes boards a cluster: the key, witnesses, where guests may run, and that the cluster state holds it all.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::initial_state::initial_state;
use cluster_proto::manifest::{Backing, ReplicaRules};
use cluster_proto::package::Package;

use super::*;
use crate::FullClusterState;

/// Two boards, a witness, and a guest with these lines.
fn two_boards(guest: &str) -> String {
    format!(
        "cluster.name = 'home'\n\
         [[board]]\nname = 'alpha'\naddress = '10.7.0.1/24'\n\
         [[board]]\nname = 'beta'\naddress = '10.7.0.2/24'\n\
         [[witness]]\nname = 'desk'\n\
         [[guest]]\nname = 'web'\nmemory = 64\nkernel = 'flat.bin'\n{guest}\n"
    )
}

#[test]
fn the_key_is_made_once_and_goes_into_every_package() {
    let folder = folder();
    let key = folder.path().join("cluster.key");
    fs::remove_file(&key).unwrap();
    let packed = |board| {
        let packed = pack(&folder, &two_boards(""), Some(board)).unwrap();
        let archive = fs::read(&packed.package).unwrap();
        let key = Package::parse(&archive).unwrap().key().unwrap();
        (packed, key)
    };
    let (first, in_first) = packed("alpha");
    assert!(first.key_made && first.key == key);
    let text = first.to_string();
    assert!(text.starts_with("made the cluster's key, "), "{text}");
    let (second, in_second) = packed("beta");
    assert!(!second.key_made);
    assert_eq!(in_first, in_second);
    let digits = data_encoding::HEXLOWER.encode(&in_first[..]);
    assert_eq!(fs::read_to_string(key).unwrap().trim(), digits);
    let told = serde_json::to_string(&second).unwrap() + &second.to_string();
    assert!(!told.contains(&digits[..16]), "{told}");
}

#[test]
fn a_cluster_can_begin_without_guests() {
    let folder = folder();
    let text = two_boards("");
    let (boards, _) = text.split_once("[[guest]]").unwrap();
    let packed = pack(&folder, boards, Some("alpha")).unwrap();
    let archive = fs::read(packed.package).unwrap();
    let package = Package::parse(&archive).unwrap();
    assert_eq!(package.manifest().guests().count(), 0);
    let mut state = FullClusterState::new();
    assert!(initial_state(package.manifest(), &mut state).is_ok());
}

#[test]
fn who_reads_the_package_has_the_key() {
    use std::os::unix::fs::PermissionsExt as _;
    let folder = folder();
    let packed = pack(&folder, &two_boards(""), Some("alpha")).unwrap();
    let mode = fs::metadata(packed.package).unwrap().permissions().mode();
    assert_eq!(mode & 0o077, 0);
    let key = folder.path().join("cluster.key");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
    let packed = pack(&folder, &two_boards(""), Some("alpha")).unwrap();
    assert!(
        packed
            .to_string()
            .starts_with("note: others than you can read")
    );
}

#[test]
fn the_description_or_the_command_line_names_the_key() {
    let folder = folder();
    fs::write(folder.path().join("other.key"), "6".repeat(64)).unwrap();
    let text = two_boards("").replace("cluster.name", "cluster.key = 'other.key'\ncluster.name");
    pack(&folder, &text, Some("alpha")).unwrap();
    let output = folder.path().join("boot.cpio");
    let key = |path: &Path| Package::parse(&fs::read(path).unwrap()).unwrap().key();
    assert_eq!(key(&output), Some([0x66; 32]));
    run(&Arguments {
        cluster: folder.path().join("cluster.toml"),
        output: output.clone(),
        board: Some("alpha".into()),
        key: Some(folder.path().join("cluster.key")),
    })
    .unwrap();
    assert_eq!(key(&output), Some([0x55; 32]));
    fs::write(folder.path().join("other.key"), "six").unwrap();
    let Err(Failure::Trouble(trouble)) = pack(&folder, &text, Some("alpha")) else {
        panic!("packed with no key")
    };
    assert!(trouble.contains("other.key holds no key"), "{trouble}");
}

#[test]
fn a_witness_is_packed_without_images() {
    let folder = folder();
    let packed = pack(&folder, &two_boards(""), Some("desk")).unwrap();
    assert!(packed.witness);
    assert!(
        packed
            .to_string()
            .contains("for witness desk of cluster home")
    );
    let archive = fs::read(folder.path().join("boot.cpio")).unwrap();
    let package = Package::parse(&archive).unwrap();
    assert!(package.board().witness && package.board_number().0 == 2);
    let mut state = Box::new(FullClusterState::new());
    let witness = initial_state(package.manifest(), &mut state).unwrap();
    assert_eq!(state.membership.iter().count(), 3);
    assert!(state.board(BoardId(2)).unwrap().witness);
    // Boards and witness begin alike.
    pack(&folder, &two_boards(""), Some("beta")).unwrap();
    let archive = fs::read(folder.path().join("boot.cpio")).unwrap();
    let package = Package::parse(&archive).unwrap();
    let board = initial_state(package.manifest(), &mut Box::new(FullClusterState::new()));
    assert_eq!(board, Ok(witness));
}

#[test]
fn a_guest_says_where_it_may_run() {
    let folder = folder();
    let text = two_boards("allowed = ['beta']\napart = 7\nwanted = 'stopped'");
    pack(&folder, &text, Some("beta")).unwrap();
    let archive = fs::read(folder.path().join("boot.cpio")).unwrap();
    let guest = Package::parse(&archive).unwrap().manifest().guests().next();
    let guest = guest.unwrap();
    assert_eq!((guest.allowed, guest.apart, guest.starts), (0b10, 7, false));
}

/// The mistakes of two boards and a witness whose guest has these lines, from line 15; the board is not chosen, which
/// is the first.
fn with_guest(lines: &str) -> Vec<(Option<usize>, String)> {
    mistakes(&two_boards(lines)).split_off(1)
}

#[test]
fn mistakes_of_a_cluster_have_their_line() {
    let gone = "there is no board called \"desk\"".to_string();
    assert_eq!(
        with_guest("allowed = ['alpha', 'desk']"),
        [(Some(14), gone)]
    );
    let elsewhere = "the guest starts on a board that it may not run on".to_string();
    let found = with_guest("board = 'alpha'\nallowed = ['beta']");
    assert_eq!(found, [(Some(15), elsewhere)]);
    assert_eq!(with_guest("allowed = 'beta'")[0].0, Some(14));
    assert_eq!(with_guest("apart = 256")[0].0, Some(14));
    let wanted = "a guest cannot be wanted \"on\"".to_string();
    assert_eq!(with_guest("wanted = 'on'"), [(Some(14), wanted)]);

    let misplaced = "this [lab] cannot have `encrypt`".to_string();
    assert_eq!(with_guest("[lab]\nencrypt = true"), [(Some(15), misplaced)]);

    let lone = "cluster.name = 'a'\nguest = []\n[[witness]]\nname = 'w'\n";
    let lone = mistakes(lone);
    assert_eq!(lone[0], (Some(3), "a witness beside a single board".into()));
    let text = two_boards("").replace("address = '10.7.0.2/24'\n", "");
    let found = mistakes(&text);
    let message = "this board has no `address`, and a cluster of several boards needs each one's";
    assert_eq!(found[1], (Some(5), message.to_string()));
    let twice = two_boards("").replace("'desk'", "'beta'");
    let found = mistakes(&twice);
    let message = "there is another board or witness called \"beta\"";
    assert_eq!(found[1], (Some(9), message.to_string()));
}

#[test]
fn a_volume_is_kept_on_two_boards() {
    let folder = folder();
    let disk = "[[guest.disk]]\nvolume = 'data'\ncopies = 2";
    let packed = pack(
        &folder,
        &two_boards(&format!("board = 'beta'\n{disk}")),
        Some("alpha"),
    );
    let text = packed.unwrap().to_string();
    assert!(
        text.contains("volume data on 2 boards, serial web-data"),
        "{text}"
    );
    let archive = fs::read(folder.path().join("boot.cpio")).unwrap();
    let package = Package::parse(&archive).unwrap();
    let guest = package.manifest().guests().next().unwrap();
    let backing = &guest.disks[0].backing;
    assert!(matches!(backing, Backing::Replicated { volume, .. } if volume.as_str() == "data"));
    let mut state = Box::new(FullClusterState::new());
    initial_state(package.manifest(), &mut state).unwrap();
    let replicas = state.replicas(GuestId(0)).unwrap();
    assert_eq!((replicas.boards.0, replicas.first), (0b11, BoardId(1)));
    assert_eq!(replicas.rules, ReplicaRules::DEFAULT);
    // What one disk says counts for all.
    let other = disk.replace("data", "logs");
    let text = format!("{disk}\nmin_copies = 2\npatience = 30\n{other}\nreplace_after = 0");
    pack(&folder, &two_boards(&text), Some("alpha")).unwrap();
    let archive = fs::read(folder.path().join("boot.cpio")).unwrap();
    let mut state = Box::new(FullClusterState::new());
    initial_state(Package::parse(&archive).unwrap().manifest(), &mut state).unwrap();
    let rules = ReplicaRules {
        copies: 2,
        min_copies: 2,
        patience_s: 30,
        replace_after_s: 0,
    };
    assert_eq!(state.replicas(GuestId(0)).unwrap().rules, rules);
    // One copy is what every volume has.
    let text = two_boards(&disk.replace('2', "1"));
    pack(&folder, &text, Some("alpha")).unwrap();
    let archive = fs::read(folder.path().join("boot.cpio")).unwrap();
    let guest = Package::parse(&archive).unwrap().manifest().guests().next();
    assert!(matches!(
        guest.unwrap().disks[0].backing,
        Backing::Local { .. }
    ));
}

#[test]
fn mistakes_of_copies_have_their_line() {
    let two = "[[guest.disk]]\nvolume = 'a'\ncopies = 2\n";
    let elsewhere = "[[guest]]\nname = 'db'\nmemory = 64\nkernel = 'flat.bin'\nboard = 'beta'\n";
    for (lines, line, message) in [
        (two.replace('2', "4"), 16, "`copies` is out of range"),
        (two.replace('2', "3"), 16, "there is no third board"),
        (format!("{two}min_copies = 3"), 17, "this volume has only 2"),
        (two.replace('2', "'2'"), 16, "`copies` is a whole number"),
        (
            format!("{two}patience = 0"),
            17,
            "`replica_timeout` is out of range",
        ),
        (
            two.replace("copies", "min_copies"),
            16,
            "`min_copies` is for a volume with several `copies`",
        ),
        (
            format!(
                "{two}patience = 5\n{}patience = 6",
                two.replace("'a'", "'b'")
            ),
            21,
            "another disk of this guest has replica_timeout = 5s",
        ),
        (
            two.replace("volume = 'a'", "image = 'initrd'"),
            14,
            "`copies` is for a disk that is a volume",
        ),
        (
            format!("{two}read_only = true"),
            16,
            "a volume with several `copies` cannot be `read_only`",
        ),
        (
            format!("{two}[[guest.disk]]\nvolume = 'b'\ncopies = 1"),
            17,
            "this volume is on one board, and others of the guest are on two",
        ),
        (
            format!("board = 'beta'\nallowed = ['beta']\n{two}"),
            18,
            "there is no second board",
        ),
        (
            format!("allowed = ['beta']\n{two}"),
            17,
            "there is no second board",
        ),
        // Its copy is on beta, too.
        (
            format!("{two}{elsewhere}[[guest.disk]]\nvolume = 'a'"),
            23,
            "another disk of the same board is the volume \"a\"",
        ),
    ] {
        let found = with_guest(&lines);
        assert_eq!(found.len(), 1, "{lines}: {found:?}");
        assert_eq!(found[0].0, Some(line), "{lines}: {found:?}");
        assert!(found[0].1.starts_with(message), "{lines}: {found:?}");
    }
    let found = guest_mistake(&format!("memory = 64\nkernel = 'flat.bin'\n{two}"));
    assert_eq!(found.0, 8);
    assert!(found.1.starts_with("there is no second board"), "{found:?}");
}

#[test]
fn what_the_ledger_cannot_hold_is_refused() {
    let board = |n| format!("[[board]]\nname = 'b{n}'\naddress = '10.7.0.{n}/24'\n");
    let guest = |n| {
        let disk = format!("disk = [{{ volume = 'v{n}', copies = 2 }}]");
        format!("[[guest]]\nname = 'g{n}'\nmemory = 16\nkernel = 'flat.bin'\n{disk}\n")
    };
    let tables: String = (1..=2).map(board).chain((0..49).map(guest)).collect();
    let Err(Failure::Mistakes(source, found)) = pack(
        &folder(),
        &format!("cluster.name = 'a'\n{tables}"),
        Some("b1"),
    ) else {
        panic!("it was packed")
    };
    let message =
        "the cluster state cannot hold this: a disk of guest 48: there is no room for more";
    assert_eq!(
        (source.locate(&found[0]).line(), found[0].message.as_str()),
        (Some(8 + 48 * 5), message)
    );
}

#[test]
fn a_link_joins_boards_that_have_one() {
    let folder = folder();
    let with = |boards: &[&str]| {
        let mut text = two_boards("");
        for board in boards {
            let name = format!("name = '{board}'\n");
            let address = text.find(&name).unwrap() + name.len();
            let end = address + text[address..].find('\n').unwrap() + 1;
            text.insert_str(end, "[[board.link]]\n");
        }
        text
    };
    let links = |text: &str| {
        let packed = pack(&folder, text, Some("alpha")).unwrap();
        let archive = fs::read(packed.package).unwrap();
        Package::parse(&archive).unwrap().settings().links.0
    };
    assert_eq!(links(&with(&[])), 0);
    assert_eq!(links(&with(&["alpha", "beta"])), 0b11);
    let Err(Failure::Mistakes(_, problems)) = pack(&folder, &with(&["beta"]), Some("alpha")) else {
        panic!("a link to nobody was packed")
    };
    assert!(
        problems[0].message.contains("no other board"),
        "{problems:?}"
    );
    let twice = with(&["alpha", "alpha", "beta"]);
    assert!(pack(&folder, &twice, Some("alpha")).is_err());
}

#[test]
fn another_word_for_true_is_not_taken_for_a_missing_quote() {
    for word in ["yes", "Off", "True"] {
        let found = mistakes(&format!("[cluster]\nname = 'home'\nencrypt = {word}\n"));
        assert_eq!(found, [(Some(3), format!("`{word}` is not a TOML value"))]);
    }
}
