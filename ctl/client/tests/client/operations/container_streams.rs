//! A container's log, commands and explanation, through real boards and a scripted init.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::containers::{
    ExecRequest, ExecSession, LogReader, LogRequest, MAX_OUTPUT_BYTES, read_log, run_command,
    wait_healthy,
};
use hearth_client::key_guard::Authority;
use hearth_client::{Client, Code, status, why};
use test_images::Image;
use test_kit::CommandResult;

use super::real_boards::RealBoards;
use super::rig::*;

pub const APP: GuestId = GuestId(0);
pub const MINUTE: Duration = Duration::from_secs(60);
pub const MACHINE: &str = "name = 'app'\nmemory = 128\nkernel = 'disks'\ninitrd = 'seed.img'\n\
                           container = { image = './app.tar', size = 32 }\n";

/// Applies `tables`, with `image` as `app.tar`.
pub fn start_with(tables: &str, image: &Image) -> (Rig<RealBoards>, Client) {
    let rig = Rig::real("");
    let mut client = rig.connect();
    image.write_archive(&rig.path("app.tar"));
    rig.append(tables);
    apply(&mut client, false).unwrap();
    let client = rig.connect();
    (rig, client)
}

pub fn start() -> (Rig<RealBoards>, Client) {
    start_with(&format!("[[guest]]\n{MACHINE}"), &Image::tiny("v1"))
}

fn explanation(client: &mut Client) -> String {
    serde_json::to_string(&stored(why::query(client, "app"))).unwrap()
}

#[test]
fn a_log_is_read_in_pages_and_followed_across_a_restart() {
    let (rig, client) = &mut start();
    let lines = String::from_iter((0..3000).map(|it| format!("liné {it}\n")));
    rig.boards(|it| it.init.log = lines.clone().into());
    assert_eq!(
        stored(read_log(client, &LogRequest::new("app"))).text,
        lines
    );

    let mut reader = LogReader::open(client, request!("guest": "app", "tail": 1)).unwrap();
    assert_eq!(reader.read(client).unwrap().text, "liné 2999\n");
    rig.want(APP, Wanted::Stopped);
    let notices = [(); 2].map(|()| reader.read(client).unwrap().notices.len());
    assert_eq!(notices, [1, 0]);
    rig.boards(|it| it.init.log.extend(b"again\n"));
    rig.want(APP, Wanted::Running);
    assert_eq!(reader.read(client).unwrap().text, "again\n");

    rig.boards(|it| it.init.log.truncate(8));
    let log = reader.read(client).unwrap();
    assert!(log.notices[0].contains("cut short") && log.offset == Some(8));
}

#[test]
fn a_command_runs_once_on_a_lossy_network_and_is_bounded() {
    let (rig, client) = &mut start();
    let (cat, input) = (
        ExecRequest::new("app", ["cat"]),
        String::from_iter((0..9000).map(|it| it.to_string())),
    );
    rig.boards(|it| it.lose_tool_frames(10));
    assert_eq!(
        stored(run_command(client, &cat, input.as_bytes(), MINUTE)).stdout,
        input
    );
    rig.boards(|it| it.lose_tool_frames(0));

    let flood = CommandResult {
        stdout: vec![b'x'; MAX_OUTPUT_BYTES + 1],
        stderr: b"oops".into(),
        exit_code: 4,
    };
    rig.boards(|it| it.init.run = Some(Box::new(move |_| Some(flood.clone()))));
    let output = run_command(client, &cat, b"", MINUTE).unwrap();
    assert!(output.truncated && output.stdout.len() == MAX_OUTPUT_BYTES);
    assert_eq!((output.exit_code, output.stderr.as_str()), (4, "oops"));

    rig.boards(|it| it.init.run = Some(Box::new(|_| None)));
    assert_fails(
        run_command(client, &cat, b"", Duration::from_secs(1)),
        Code::Timeout,
    );
    assert!(rig.boards(|it| it.init.commands.len() == 3 && it.init.commands[2].is_closed));

    let mut session = ExecSession::start(client, &cat, None).unwrap();
    rig.submit(Operation::Restart { guest: APP });
    rig.boards(|it| it.init.commands.clear());
    assert!(
        session
            .poll(client)
            .unwrap_err()
            .message
            .contains("is not repeated")
    );
    assert!(rig.boards(|it| it.init.commands.is_empty()));
}

#[test]
fn a_restart_loop_is_explained_and_is_not_well() {
    let (rig, client) = &mut start();
    assert!(explanation(client).contains(&Image::tiny("v1").digest()));
    rig.boards(|it| {
        // The first line ends the fake kernel's prompt.
        it.init.log = b"\n\x1b[2Jno database\n".into();
        it.init.exits.insert("app".into(), 9);
    });
    rig.settle();
    let error = wait_healthy(client, "app", MINUTE).unwrap_err();
    assert_eq!(
        error.message,
        "the container of app exited with code 9\n  | no database"
    );
    assert_eq!(
        read_log(client, &LogRequest::new("app")).unwrap().text,
        "no database\n"
    );

    // Between two exits, it runs and passes its check.
    rig.boards(|it| it.init.exits.clear());
    rig.fake.sleep(Duration::from_secs(20));
    wait_healthy(client, "app", MINUTE).unwrap();
    let status = status::query(client).unwrap();
    assert!(!status.well && status.troubles.concat().contains("restarts recently"));
    assert!(explanation(client).contains(r#"code 9","  | no database""#));

    client.restrict(Authority::Viewer);
    assert!(!explanation(client).contains("no database"));
    assert_fails(read_log(client, &LogRequest::new("app")), Code::Forbidden);
}

#[test]
fn an_image_is_imported_although_every_request_is_answered_twice() {
    let rig = Rig::real("");
    let mut client = rig.connect();
    Image::tiny("v1").write_archive(&rig.path("app.tar"));
    rig.append(&format!("[[guest]]\n{MACHINE}"));
    // The tool repeats a request after 50 ms.
    rig.boards(|it| it.latency = Duration::from_millis(80));
    apply(&mut client, false).unwrap();
    assert!(client.view().unwrap().state.is_container(APP));
}
