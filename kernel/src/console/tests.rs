use el2_hyp::gate::Gate;

use super::backlog::BACKLOG_BYTES;
use super::*;
use crate::testing::{FakeUart, advance_us};

const WEB: usize = 0;
const DB: usize = 1;

fn console(bootargs: &str) -> (Console<FakeUart>, FakeUart) {
    let (console, uart) = (Console::new(), FakeUart::default());
    console.attach(uart.clone(), bootargs);
    console.add_guest(WEB, "web");
    console.add_guest(DB, "db");
    (console, uart)
}

fn cleared() -> Cleared {
    Gate::shut().clear().unwrap()
}

fn print(console: &Console<FakeUart>, guest: usize, text: &str) {
    text.bytes()
        .for_each(|byte| console.put(guest, byte, &cleared()));
}

fn press(console: &Console<FakeUart>, uart: &FakeUart, keys: &[u8]) -> Vec<Command> {
    let mut commands = Vec::new();
    uart.type_keys(keys);
    console.interrupt(|command| commands.push(command));
    commands
}

#[test]
fn a_guest_without_the_focus_is_shown_when_it_gets_it() {
    let (console, uart) = console("");
    print(&console, WEB, "login: ");
    print(&console, DB, "ready");
    assert_eq!(uart.take_output(), "login: ");
    assert_eq!(
        press(&console, &uart, b"\x1d2x"),
        [Command::Input {
            guest: DB,
            byte: b'x'
        }]
    );
    assert_eq!(uart.take_output(), "\r\n[db]\r\nready");
    console.print_line(format_args!("news"));
    assert_eq!(uart.take_output(), "\r\nhearth: news\r\n");
}

#[test]
fn lines_of_all_guests_are_never_mixed() {
    let (console, uart) = console("");
    console.set_mode(Mode::All);
    print(&console, WEB, "one ");
    print(&console, DB, "other\r\n");
    print(&console, WEB, "line\nunfinished");
    assert_eq!(uart.take_output(), "[db] other\r\n[web] one line\r\n");
    console.remove_guest(WEB);
    assert_eq!(uart.take_output(), "[web] unfinished\r\n");
}

#[test]
fn the_escape_key_can_be_changed_and_typed() {
    let (console, uart) = console("");
    console.set_escape(1);
    let input = |byte| Command::Input { guest: WEB, byte };
    assert_eq!(
        press(&console, &uart, b"\x1d\x01\x01\x01s\x01hq\x01?"),
        [
            input(0x1d),
            input(1),
            Command::Status,
            Command::Hold { step: b'q' }
        ]
    );
    assert!(uart.take_output().starts_with("\r\n[Ctrl-A 1..9"));
}

#[test]
fn withheld_output_is_in_checkpoints_but_nowhere_else() {
    let (console, uart) = console("");
    b"abcde"
        .iter()
        .for_each(|byte| console.withhold(WEB, *byte));
    console.release(WEB, 2, &cleared());
    assert_eq!(uart.take_output(), "ab");
    assert_eq!(console.read(WEB, 0, &mut [0; 8]), Some((0, 2)));
    assert_eq!(
        console.read_with_withheld(WEB, 0, &mut [0; 8]),
        Some((0, 5))
    );
    console.release_all(WEB);
    assert_eq!(uart.take_output(), "cde");
}

#[test]
fn a_full_fifo_slows_the_guest_down_and_loses_nothing() {
    let (console, uart) = console("");
    let text = "0123456789".repeat(410);
    uart.0.borrow_mut().is_stalled = true;
    print(&console, WEB, &text);
    print(&console, WEB, &text[..100]);
    assert!(console.waiting(WEB) > 0 && uart.0.borrow().has_transmit_interrupt);
    uart.0.borrow_mut().is_stalled = false;
    print(&console, DB, "x");
    assert_eq!(
        uart.take_output(),
        "",
        "only the interrupt handler sends now"
    );
    press(&console, &uart, b"");
    assert_eq!(uart.take_output(), "0123456789".repeat(420));
    assert!(console.waiting(WEB) == 0 && !uart.0.borrow().has_transmit_interrupt);
}

#[test]
fn a_backlog_keeps_its_positions_across_a_migration() {
    let (console, uart) = console("");
    print(&console, DB, &("-".repeat(BACKLOG_BYTES) + "end"));
    let mut kept = vec![0; BACKLOG_BYTES];
    assert_eq!(console.read(DB, 0, &mut kept), Some((3, BACKLOG_BYTES)));
    console.restore(WEB, 3, &kept);
    print(&console, WEB, "!");
    assert_eq!(uart.take_output(), "!");
    let (mut tail, from) = ([0; 5], BACKLOG_BYTES as u64 - 1);
    assert_eq!(console.read(WEB, from, &mut tail), Some((from, 5)));
    assert_eq!(&tail, b"-end!");
}

#[test]
fn a_throttled_line_refills_its_fifo_when_half_empty() {
    let (console, uart) = console("quiet hearth.line=10000");
    print(&console, WEB, &"x".repeat(40));
    assert_eq!(uart.take_output().len(), 32);
    advance_us(15_000);
    assert!(console.next_due() > time::now());
    advance_us(1_000);
    assert!(console.next_due() <= time::now());
    press(&console, &uart, b"");
    assert_eq!(
        (uart.take_output().len(), console.next_due()),
        (8, Ticks::NEVER)
    );
}
