//! Operations while a board is silent, fenced or gone for good. None is refused for that without a way out.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::apply::plan_replace_board;
use hearth_client::boards::drain::plan_drain;
use hearth_client::boards::failover::set_armed;
use hearth_client::guests::lifecycle::{plan_delete, plan_power};
use hearth_client::guests::shutdown::plan_shutdown;
use hearth_client::snapshots::plan_take;
use hearth_client::{Client, Plan as _, status, why};

use super::rig::*;

impl Rig {
    /// Restarts the switch, after which gamma's port stays down.
    pub fn lose_gamma_in_an_outage(&self) {
        let links = (0..3).flat_map(|from| (0..3).map(move |to| (from, to)));
        self.fake.cluster.lock().network.cuts = links.collect();
        self.fake.cluster.sleep(Duration::from_secs(5));
        self.fake.cluster.lock().network.cuts.clear();
        self.fake.cluster.lock().turn_off(GAMMA);
        self.fake.cluster.sleep(Duration::from_secs(6));
    }

    fn is_gamma_fenced(&self) -> bool {
        self.fake.cluster.sleep(Duration::from_secs(5));
        self.fake
            .cluster
            .lock()
            .state()
            .tenure(BoardId(GAMMA as u8))
            .0
            == 0
    }

    fn with_long_grace() -> (Self, Client) {
        let rig = Self::start();
        let mut client = rig.connect();
        client
            .propose(Operation::SetRejoinGrace { grace_ms: 600_000 })
            .unwrap();
        (rig, client)
    }

    /// Makes `files` wait for gamma, which has its local volume.
    fn with_waiting_guest() -> (Self, Client) {
        let rig = Self::start();
        let mut client = rig.connect();
        rig.edit("memory = 32", "memory = 48\nfailover_delay = '5s'");
        apply(&mut client, false).unwrap();
        rig.power(GAMMA, false);
        assert!(client.view().unwrap().state.awaits_board(FILES));
        (rig, client)
    }
}

#[test]
fn draining_a_silent_board_ends_its_grace_and_says_what_that_costs() {
    let (rig, mut client) = Rig::with_long_grace();
    rig.lose_gamma_in_an_outage();
    let status = status::query(&mut client).unwrap();
    assert!(
        status.troubles.concat().contains("`hearth drain gamma`"),
        "{status:?}"
    );
    assert!(
        status
            .notes
            .concat()
            .contains("alpha and beta had no quorum"),
        "{status:?}"
    );
    let plan = plan_drain(&mut client, request!("board": "gamma")).unwrap();
    let preview = plan.preview();
    assert_eq!(preview.destroys, [""; 0]);
    assert_eq!(
        preview.steps[2],
        "files goes on waiting, since no other board can run it"
    );
    assert!(!rig.is_gamma_fenced());
    plan.execute(&mut client).unwrap();
    assert!(rig.is_gamma_fenced());
    assert!(client.view().unwrap().state.awaits_board(FILES));
}

#[test]
fn a_drain_that_was_planned_before_the_outage_leaves_the_grace_alone() {
    let (rig, mut client) = Rig::with_long_grace();
    let plan = plan_drain(&mut client, request!("board": "gamma")).unwrap();
    rig.lose_gamma_in_an_outage();
    plan.execute(&mut client).unwrap();
    assert!(!rig.is_gamma_fenced());
    let repeated = plan_drain(&mut client, request!("board": "gamma")).unwrap();
    repeated.execute(&mut client).unwrap();
    assert!(rig.is_gamma_fenced());
}

#[test]
fn a_board_that_dies_while_it_is_disarmed_is_released_as_advised() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    set_armed(client, request!("board": "gamma", "armed": false)).unwrap();
    rig.power(GAMMA, false);
    let steps = plan_drain(client, request!("board": "gamma"))
        .unwrap()
        .preview()
        .steps;
    let error = plan_replace_board(client, request!("board": "gamma")).unwrap_err();
    for text in [steps.concat(), error.message.into()] {
        assert!(text.contains("`hearth arm gamma`"), "{text}");
    }
    set_armed(client, request!("board": "gamma", "armed": true)).unwrap();
    assert!(rig.is_gamma_fenced());
    rig.want(FILES, Wanted::Stopped);
}

#[test]
fn a_dead_board_is_replaced_although_a_guest_may_run_nowhere_else() {
    let rig = Rig::founded_with(
        "[[guest]]\nname = 'gpio'\nmemory = 16\nkernel = 'count.elf'\nallowed = ['gamma']\n",
    );
    let client = &mut rig.connect();
    rig.want(FILES, Wanted::Stopped);
    client
        .propose(Operation::DeleteGuest { guest: FILES })
        .unwrap();
    rig.power(GAMMA, false);
    let plan = plan_replace_board(client, request!("board": "gamma")).unwrap();
    plan.execute(client).unwrap();
    let view = client.view().unwrap();
    let allowed = view
        .state
        .guest(view.guest_named("gpio").unwrap())
        .unwrap()
        .settings
        .allowed;
    assert!(!allowed.has(BoardId(GAMMA as u8)));
    assert_eq!(
        Vec::from_iter(allowed.iter().map(|it| view.board_name(it))),
        ["gamma"]
    );
}

#[test]
fn a_guest_that_waits_for_its_board_blocks_no_apply() {
    let (rig, mut client) = Rig::with_waiting_guest();
    rig.edit("name = 'db'", "name = 'db'\npriority = 7");
    apply(&mut client, false).unwrap();
    let state = client.view().unwrap().state;
    assert_eq!(state.guest(DB).unwrap().settings.priority, 7);
    assert!(state.awaits_board(FILES));
}

#[test]
fn operations_on_a_waiting_guest_name_the_wait() {
    let (_rig, mut client) = Rig::with_waiting_guest();
    let request = request!("guest": "files", "force_after_s": 60);
    let plan = plan_shutdown(&mut client, request).unwrap();
    assert!(plan.preview().destroys[0].contains("at once"));
    let why = why::explain(&client.view().unwrap(), FILES).unwrap();
    assert!(
        why.notes.concat().contains("`hearth backup restore files`"),
        "{why:?}"
    );
    let error = plan_take(&mut client, request!("guest": "files", "snapshot": "now")).unwrap_err();
    assert!(
        error.message.contains("paused until gamma returns"),
        "{error}"
    );
}

#[test]
fn a_guest_with_nowhere_to_go_is_explained_and_can_be_deleted() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.power(GAMMA, false);
    let troubles = status::query(client).unwrap().troubles.concat();
    assert!(
        troubles.contains("files: paused until gamma returns; no board can run it: "),
        "{troubles}"
    );
    let why = why::explain(&client.view().unwrap(), FILES).unwrap();
    assert!(why.notes.contains(&"no board can run it".into()), "{why:?}");
    let plan = plan_delete(client, "files").unwrap();
    assert_eq!(
        plan.preview().destroys[1],
        "files stops waiting for gamma, and loses its memory"
    );
    plan.execute(client).unwrap();
    assert!(client.view().unwrap().state.guest(FILES).is_none());
}

#[test]
fn a_restart_that_needs_an_absent_board_says_so() {
    let (rig, mut client) = Rig::with_waiting_guest();
    rig.edit("memory = 48", "memory = 64");
    let error = apply(&mut client, true).unwrap_err();
    assert!(
        error.message.contains("Bring the absent boards back"),
        "{error}"
    );
    rig.cancel_at("boots only when gamma returns");
    let restart = plan_power(&mut client, request!("guest": "files", "action": "restart")).unwrap();
    restart.execute(&mut client).unwrap();
    assert!(client.cancel_token().is_cancelled());
}

#[test]
fn a_copy_is_not_advised_to_move_to_a_board_that_the_guest_may_not_use() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let advice = |client: &mut Client| {
        plan_replace_board(client, request!("board": "beta"))
            .unwrap_err()
            .message
    };
    rig.power(BETA, false);
    assert!(advice(client).contains("`hearth volume move db --from beta`"));
    rig.edit("name = 'db'", "name = 'db'\nallowed = ['alpha', 'beta']");
    apply(client, false).unwrap();
    assert!(advice(client).contains("`hearth volume copies data 1`"));
}
