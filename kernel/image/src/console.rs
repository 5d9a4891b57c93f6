//! The board's [`Console`] on its UART, and a way past it for a core that has faulted.

use core::fmt::{self, Write};

use kernel::console::{Console, RemoteLog, Uart};
use platform::tree::Tree;
use platform::uart;
use spin::Once;

pub static CONSOLE: Console<BoardUart> = Console::new();
pub static LOG: RemoteLog = RemoteLog::new();
static EMERGENCY: Once<uart::Emergency> = Once::new();

/// Starts using the UART that the device tree names as the console.
pub fn initialise(tree: &Tree) {
    let Some(console) = tree.console else { return };
    let description = &tree.uarts[console.uart];
    // SAFETY: the final map holds the UART as device memory, and this is its only driver besides `EMERGENCY`.
    let uart = unsafe { uart::Console::new(description, console.baud) };
    // SAFETY: as above; it is used only when the board is stopping.
    EMERGENCY.call_once(|| unsafe { uart::Emergency::new(description) });
    if let Some(uart) = uart {
        CONSOLE.attach(BoardUart(uart), &tree.bootargs);
    }
}

/// A PL011 or a mini UART.
pub struct BoardUart(uart::Console);

impl Uart for BoardUart {
    #[inline]
    fn try_send(&mut self, byte: u8) -> bool {
        self.0.try_send(byte)
    }

    fn receive(&mut self) -> Option<u8> {
        self.0.receive()
    }

    fn is_busy(&self) -> bool {
        self.0.is_busy()
    }

    fn set_transmit_interrupt(&mut self, is_enabled: bool) {
        self.0.set_transmit_interrupt(is_enabled);
    }

    fn clear_interrupt(&mut self) {
        self.0.clear_interrupt();
    }
}

/// Writes straight to the UART.
pub struct Emergency;

/// The output of a core that has faulted. It cannot wait for the console's lock, which it may hold itself.
pub fn emergency() -> Emergency {
    Emergency
}

impl Write for Emergency {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let Some(uart) = EMERGENCY.get() else {
            return Ok(());
        };
        for byte in text.bytes() {
            if byte == b'\n' {
                uart.send(b'\r');
            }
            uart.send(byte);
        }
        Ok(())
    }
}
