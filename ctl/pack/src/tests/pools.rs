//! The keys that need a pool.

use cluster_proto::ids::GuestId;
use cluster_proto::initial_state::initial_state;
use cluster_proto::state::types::VolumeKind;

use super::*;

const CLUSTER: &str = "\
cluster.name = 'home'
board = [
  { name = 'alpha', memory = 128, address = '10.7.0.1/24' },
  { name = 'beta', memory = 128, address = '10.7.0.2/24' },
  { name = 'gamma', memory = 128, address = '10.7.0.3/24' },
]
[[guest]]
name = 'db'
memory = 16
kernel = 'flat.bin'
stay = true
disk = [{ volume = 'logs', copies = 2 }, { volume = 'root', copies = 2, thin = true }]
[[group]]
name = 'web'
size = 2
memory = 8
kernel = 'flat.bin'
allowed = ['beta', 'gamma']
disk = [{ volume = 'root', template = 'debian', size = '2G', copies = 2 }]
";

#[test]
fn thin_and_template_reach_the_first_cluster_state() {
    let folder = folder();
    pack(&folder, CLUSTER, Some("alpha")).unwrap();
    let archive = fs::read(folder.path().join("boot.cpio")).unwrap();
    let mut state = Box::new(FullClusterState::new());
    initial_state(Package::parse(&archive).unwrap().manifest(), &mut state).unwrap();
    assert!(state.is_to_stay(GuestId(0)));
    assert!(
        state
            .volumes_of(GuestId(0))
            .map(|it| it.options.is_thin)
            .eq([false, true])
    );
    for member in [2, 3].map(GuestId) {
        let volume = state.volumes_of(member).next().unwrap();
        let options = &volume.options;
        assert_eq!(
            (volume.kind, state.boards_of(volume).0),
            (VolumeKind::Replicated, 0b110)
        );
        assert_eq!(
            (
                options.is_thin,
                options.template.as_deref(),
                options.size_mib
            ),
            (true, Some("debian"), 2_048)
        );
    }
}

#[test]
fn mistakes_in_these_keys_are_named() {
    for (disk, part) in [
        (
            "image = 'initrd', thin = true",
            "`thin` is for a disk that is a volume",
        ),
        (
            "volume = 'a', image = 'initrd', template = 'debian'",
            "not both",
        ),
        (
            "volume = 'a', template = 'Debian 12'",
            "cannot be a template's name",
        ),
    ] {
        let found = guest_mistake(&format!(
            "memory = 16\nkernel = 'flat.bin'\ndisk = [{{ {disk} }}]"
        ));
        assert!(found.1.contains(part), "{found:?}");
    }
}

#[test]
fn the_pool_takes_memory_from_guests() {
    let found = mistakes(&CLUSTER.replace("memory = 16", "memory = 100"));
    assert!(
        found
            .iter()
            .any(|it| it.1.contains("at most 95 MiB are free")),
        "{found:?}"
    );
}

#[test]
fn a_group_that_shrinks_by_itself_needs_consent_to_delete_volumes() {
    let scaling = CLUSTER.replace("size = 2\n", "size = '2..3'\n");
    let with = |value| scaling.replace("template =", &format!("disposable = {value}, template ="));
    for text in [&scaling, &with(false)] {
        let found = mistakes(text);
        assert!(
            found
                .iter()
                .any(|it| it.1.contains("would delete the volumes")),
            "{found:?}"
        );
    }
    pack(&folder(), &with(true), Some("alpha")).unwrap();
}
