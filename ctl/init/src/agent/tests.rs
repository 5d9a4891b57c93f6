use std::os::unix::process::CommandExt as _;

use hearth_init_protocol::stream::{
    COMMAND_LEASE_MS, Command, MAX_COMMANDS, MAX_DATA_BYTES, MAX_MESSAGE_BYTES, Output,
    TerminalSize, Transfer,
};
use proptest::prelude::*;

use super::wire::Parser;
use super::*;
use crate::container::process::{Process, Streams};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts a command on this machine.
fn launch(command: Command, streams: Streams) -> io::Result<Arc<Process>> {
    Process::start(streams, move |[stdin, stdout, stderr]| {
        let mut child = std::process::Command::new(&command.arguments[0]);
        child
            .args(&command.arguments[1..])
            .process_group(0)
            .stdin(stdin)
            .stdout(stdout)
            .stderr(stderr)
            .spawn()
    })
}

fn shell(script: &str) -> Command {
    Command {
        arguments: ["sh", "-c", script].map(String::from).into(),
        ..Command::default()
    }
}

/// Runs `command` to its end as a tool does that has to send every request twice.
fn run(command: Command, input: &[u8]) -> Output {
    let mut commands = Commands::default();
    commands.start(command.clone(), launch).unwrap();
    commands
        .start(command, |_, _| panic!("it was started twice"))
        .unwrap();
    let (mut total, started) = (Output::default(), Instant::now());
    while total.exit_code.is_none() {
        assert!(started.elapsed() < TIMEOUT);
        let rest = &input[total.input_offset as usize..];
        let transfer = Transfer {
            input_offset: total.input_offset,
            input: rest.iter().take(MAX_DATA_BYTES).copied().collect(),
            input_ends: rest.len() <= MAX_DATA_BYTES,
            stdout_offset: total.stdout.len() as u64,
            stderr_offset: total.stderr.len() as u64,
            ..Transfer::default()
        };
        commands.transfer(&transfer).unwrap();
        thread::sleep(Duration::from_millis(1));
        let output = commands.transfer(&transfer).unwrap();
        assert!(Reply::Output(output.clone()).encode().is_some());
        total.stdout.extend(output.stdout);
        total.stderr.extend(output.stderr);
        (total.input_offset, total.exit_code) = (output.input_offset, output.exit_code);
    }
    total
}

#[test]
fn repeated_requests_neither_lose_nor_duplicate_bytes() {
    let input: Vec<_> = (0..400_000).map(|it| (it % 251) as u8).collect();
    let output = run(shell("tee /dev/stderr; exit 3"), &input);
    assert!(output.stdout == input && output.stderr == input);
    assert_eq!(output.exit_code, Some(3));
}

#[test]
fn terminal_has_its_size_and_its_input_can_end() {
    let terminal = Some(TerminalSize {
        rows: 30,
        columns: 99,
    });
    let output = run(
        Command {
            terminal,
            ..shell("cat; cat; stty size >&2")
        },
        b"",
    );
    assert_eq!(
        (output.stdout, output.exit_code),
        (b"30 99\r\n".into(), Some(0))
    );
}

#[test]
fn exit_codes_are_those_of_a_shell() {
    assert_eq!(run(shell("kill $$"), &[0; 100_000]).exit_code, Some(143));
    for (program, code) in [("/no/such/program", 127), ("/", 126)] {
        let output = run(
            Command {
                arguments: vec![program.into()],
                ..Command::default()
            },
            b"",
        );
        assert_eq!(output.exit_code, Some(code));
        assert!(!output.stderr.is_empty());
    }
}

#[test]
fn commands_are_limited_and_killed_when_their_lease_ends() {
    let (mut commands, mut processes) = (Commands::default(), Vec::new());
    for id in 0..=MAX_COMMANDS as u64 {
        let result = commands.start(
            Command {
                id,
                ..shell("sleep 600")
            },
            |command, streams| launch(command, streams).inspect(|it| processes.push(it.clone())),
        );
        assert_eq!(result.is_ok(), id < MAX_COMMANDS as u64);
    }
    assert!(
        commands
            .transfer(&Transfer {
                stdout_offset: 1,
                ..Transfer::default()
            })
            .is_err()
    );
    assert!(commands.expire(Instant::now()).is_some());
    assert_eq!(
        commands.expire(Instant::now() + Duration::from_millis(COMMAND_LEASE_MS)),
        None
    );
    assert!(processes.iter().all(|it| it.wait(TIMEOUT) == Some(137)));
    assert!(commands.transfer(&Transfer::default()).is_err());
}

#[test]
fn closed_command_is_not_started_by_a_late_request() {
    let mut commands = Commands::default();
    commands.close(0);
    commands.start(shell("true"), launch).unwrap();
    assert!(commands.transfer(&Transfer::default()).is_err());
}

#[test]
fn longest_message_passes_and_a_longer_line_is_refused() {
    let mut parser = Parser::default();
    let mut answer = |length| {
        let line = json!({"execute": "hearth-stream", "arguments": {"data": "A".repeat(length)}});
        parser.receive(format!("{line}\n").as_bytes(), |name, _| Ok(json!(name)))
    };
    assert!(answer(2 * MAX_MESSAGE_BYTES).starts_with(b"{\"error\""));
    assert_eq!(
        answer(MAX_MESSAGE_BYTES),
        b"{\"return\":\"hearth-stream\"}\n"
    );
}

proptest! {
    #[test]
    fn delimiter_resets_the_parser_after_any_bytes(noise: Vec<u8>, step in 1..60_usize) {
        let mut parser = Parser::default();
        let mut receive = |bytes: &[u8]| parser.receive(bytes, |_, _| Ok(Value::Null));
        receive(&noise);
        let sync = b"\xff{\"execute\":\"guest-sync-delimited\",\"arguments\":{\"id\":7}}\n";
        prop_assert_eq!(sync.chunks(step).flat_map(receive).collect::<Vec<_>>(), b"\xff{\"return\":7}\n");
    }
}

#[test]
fn the_kernel_log_names_a_killed_process() {
    for cause in ["Out of memory", "Memory cgroup out of memory"] {
        let record = format!(
            "3,512,7000000,-;{cause}: Killed process 81 (my (app)) total-vm:1kB, anon-rss:1kB\n"
        );
        assert_eq!(
            report::killed_process(&record),
            Some(("my (app)".into(), Duration::from_secs(7)))
        );
    }
    assert_eq!(
        report::killed_process("6,1,2,-;docker0: port 1 entered forwarding state"),
        None
    );
}
