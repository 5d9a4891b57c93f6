//! A configuration that is pulled from its cluster.

use std::fs;
use std::time::Duration;

use hearth_client::kept_config::{PullRequest, pull};
use hearth_client::{Client, ClusterConfig, Code, ConfigSource};

use super::rig::*;

#[test]
fn with_the_key_alone_apply_finds_nothing_to_change() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let folder = tempfile::tempdir().unwrap();
    let request = PullRequest {
        cluster: "home".into(),
        from: rig.fake.cluster.addresses(),
        key: folder.path().join("cluster.key"),
        to: folder.path().join("cluster.toml"),
    };
    fs::copy(rig.path("cluster.key"), &request.key).unwrap();
    assert_fails(pull(&request, rig.environment()), Code::NotFound);

    fs::write(rig.path("efi.fd"), [1; 40_000]).unwrap();
    fs::write(
        rig.path("anna.pub"),
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIN0YS2PLMhB5v0sso6W2CWtCBp1gLb2SbODPFYAB+dt1",
    )
    .unwrap();
    fs::write(rig.path("tools.img"), "tools").unwrap();
    rig.add_guest(
        "kiosk",
        &format!(
            "image = '{}', ephemeral = true",
            rig.path("tools.img").display()
        ),
    );
    rig.append(
        "# The NAS.\n[[guest]]\nname = 'nas'\nmemory = 128\nfirmware = 'efi.fd'\n\
         disk = [{ volume = 'root', size = 2 }]\ncloud.ssh_keys = ['anna.pub']\n",
    );
    apply(client, false).unwrap();
    rig.volumes();
    let other = PullRequest {
        cluster: "shop".into(),
        ..request.clone()
    };
    assert_fails(pull(&other, rig.environment()), Code::Unreachable);
    fs::write(&request.to, "# mine").unwrap();
    assert_fails(pull(&request, rig.environment()), Code::AlreadyExists);
    fs::remove_file(&request.to).unwrap();

    assert_eq!(stored(pull(&request, rig.environment())).missing, [""; 0]);
    let text = fs::read_to_string(&request.to).unwrap();
    assert!(
        text.contains("# The NAS.") && text.contains("files/0/tools.img"),
        "{text}"
    );
    let config = ClusterConfig::load(&ConfigSource::new(&request.to)).unwrap();
    let pulled = &mut Client::connect(config, rig.environment()).unwrap();
    assert_eq!(apply(pulled, false).unwrap().changes, []);
}

#[test]
fn what_a_command_has_uploaded_outlasts_an_immediate_power_cut_and_one_board() {
    let rig = Rig::real("");
    rig.connect();
    fs::write(rig.path("large.bin"), vec![7; MIB]).unwrap();
    rig.append("[[guest]]\nname = 'db'\nmemory = 16\nkernel = 'large.bin'\nwanted = 'stopped'\n");
    apply(&mut rig.client(), false).unwrap();
    rig.boards(|it| (ALPHA..=GAMMA).for_each(|board| it.turn_off(board)));
    rig.boards(|it| (ALPHA..GAMMA).for_each(|board| it.turn_on(board)));
    rig.fake.sleep(Duration::from_secs(12));
    let state = rig.client().view().unwrap().state;
    let held = state
        .images
        .iter()
        .filter(|it| it.holders().iter().any(|it| it.at() != GAMMA));
    assert_eq!(held.count(), 2, "the kernel and the configuration");
}

#[test]
fn an_interrupted_apply_is_finished_by_the_configuration_that_is_pulled() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    apply(client, false).unwrap();
    rig.add_guest("first", "volume = 'one', size = 1");
    rig.add_guest("second", "volume = 'two', size = 1");
    rig.cancel_at("guest first is new");
    assert_fails(apply(client, false), Code::Cancelled);

    let folder = tempfile::tempdir().unwrap();
    let request = PullRequest {
        cluster: "home".into(),
        from: rig.fake.cluster.addresses(),
        key: rig.path("cluster.key"),
        to: folder.path().join("cluster.toml"),
    };
    pull(&request, rig.environment()).unwrap();
    let text = fs::read_to_string(&request.to).unwrap();
    assert!(text.contains("first") && text.contains("second"), "{text}");
}
