//! The framing of `qemu-guest-agent`'s protocol: a line of JSON for each command and each answer.

use std::io;

use hearth_init_protocol::stream::MAX_MESSAGE_BYTES;
use serde_json::{Value, json};

/// Never part of JSON. It resets the parser, and precedes the answer to a synchronisation.
const DELIMITER: u8 = 0xff;
/// The rest of a longer line is dropped.
const MAX_LINE_BYTES: usize = MAX_MESSAGE_BYTES + 256;

#[derive(Default)]
pub struct Parser {
    line: Vec<u8>,
}

impl Parser {
    /// Takes bytes from the board, and returns those for it. `execute` gets each command's name and arguments.
    pub fn receive(
        &mut self,
        bytes: &[u8],
        mut execute: impl FnMut(&str, &Value) -> io::Result<Value>,
    ) -> Vec<u8> {
        let mut output = Vec::new();
        for &byte in bytes {
            match byte {
                DELIMITER => self.line.clear(),
                b'\n' => {
                    let command: Value = serde_json::from_slice(&self.line).unwrap_or_default();
                    self.line.clear();
                    let result = match command["execute"].as_str() {
                        Some("guest-sync-delimited") => {
                            output.push(DELIMITER);
                            Ok(command["arguments"]["id"].clone())
                        }
                        Some(name) => execute(name, &command["arguments"]),
                        None => Err(io::Error::other("the command is malformed")),
                    };
                    let answer = match result {
                        Ok(value) => json!({"return": value}),
                        Err(error) => {
                            json!({"error": {"class": "GenericError", "desc": error.to_string()}})
                        }
                    };
                    output.extend_from_slice(format!("{answer}\n").as_bytes());
                }
                _ if self.line.len() < MAX_LINE_BYTES => self.line.push(byte),
                _ => {}
            }
        }
        output
    }
}
