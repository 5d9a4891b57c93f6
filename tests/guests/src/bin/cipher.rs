//! `cipher`: checks and counts EL2's ChaCha20-Poly1305, which runs here as plain code.
//!
//! Parameters: `counts=1` only counts, which needs `-icount shift=0`.
//! Output: `BENCH key instructions`, and `PASS cipher`.
#![no_std]
#![no_main]

use core::hint::black_box;

use chacha20poly1305::{AeadInOut as _, ChaCha20Poly1305, KeyInit as _};
use curve25519_dalek::constants::X25519_BASEPOINT;
use el2_hyp::arch::fp::FpRegisters;
use guest::board::Heap;
use guest::rng::Rng;
use guest::{Machine, println, report, timer, write_sysreg};
use vector::aead::{Key, Nonce, NotAuthentic, Tag, open, seal};

/// CPACR_EL1.FPEN: the vector registers do not trap.
const VECTORS_ENABLED: u64 = 3 << 20;
/// The longest message that is compared with the library's.
const LONGEST: usize = 2_100;
const ALIGNMENTS: usize = 16;
/// What stands around an output, and must stay.
const GUARD: u8 = 0xa5;
/// The sizes of a stream's chunk and of its associated data.
const CHUNK: usize = 1_424;
const ASSOCIATED: usize = 48;
const ROUNDS: u64 = 64;

/// `el2-hyp` links `alloc`. Nothing is allocated.
#[global_allocator]
static HEAP: Heap = Heap::new();

#[repr(align(16))]
struct Buffer([u8; LONGEST + 2 * ALIGNMENTS]);

impl Buffer {
    const GUARDED: Self = Self([GUARD; _]);

    /// Whether it has `expected` at `offset`, and nothing else was written.
    fn holds(&self, offset: usize, expected: &[u8]) -> bool {
        let (before, rest) = self.0.split_at(offset);
        let (middle, after) = rest.split_at(expected.len());
        let mut guards = before.iter().chain(&after[..ALIGNMENTS]);
        middle == expected && guards.all(|byte| *byte == GUARD)
    }
}

guest::entry!(main);

fn main(machine: &'static Machine) {
    write_sysreg!("cpacr_el1", VECTORS_ENABLED);
    if machine.number("counts", 0) == 0 {
        report::case("rfc_8439", matches_the_rfc);
        report::case("lengths", matches_the_library);
        report::case("registers", preserves_the_registers);
    } else {
        count();
    }
    report::conclude("cipher");
}

/// The examples of section 2.8.2 and appendix A.5. Their tags cover the ciphertext.
fn matches_the_rfc(name: &str) {
    let mut to = Buffer::GUARDED;
    let mut expect = |key: Key, nonce: u128, associated: u128, text: &str, tag: u128| {
        let nonce = *nonce.to_be_bytes().last_chunk().expect("96 bits");
        let (associated, to) = (associated.to_be_bytes(), &mut to.0[..text.len()]);
        let found = seal(&key, &nonce, &associated[4..], text.as_bytes(), to);
        report::expect_eq(name, "the tag", u128::from_be_bytes(found), tag);
    };
    expect(
        core::array::from_fn(|index| 0x80 + index as u8),
        0x0700_0000_4041_4243_4445_4647,
        0x5051_5253_c0c1_c2c3_c4c5_c6c7,
        "Ladies and Gentlemen of the class of '99: If I could offer you only one tip for the future, sunscreen would \
         be it.",
        0x1ae1_0b59_4f09_e26a_7e90_2ecb_d060_0691,
    );
    let halves = [
        0x1c92_40a5_eb55_d38a_f333_8886_04f6_b5f0_u128.to_be_bytes(),
        0x4739_17c1_402b_8009_9dca_5cbc_2070_75c0_u128.to_be_bytes(),
    ];
    expect(
        halves.as_flattened().try_into().expect("256 bits"),
        0x0102_0304_0506_0708,
        0xf333_8886_0000_0000_0000_4e91,
        "Internet-Drafts are draft documents valid for a maximum of six months and may be updated, replaced, or \
         obsoleted by other documents at any time. It is inappropriate to use Internet-Drafts as reference material \
         or to cite them other than as /\u{201c}work in progress./\u{201d}",
        0xeead_9d67_890c_bb22_3923_36fe_a185_1f38,
    );
}

fn random<const N: usize>(rng: &mut Rng) -> [u8; N] {
    core::array::from_fn(|_| rng.draw() as u8)
}

fn library_seal(key: &Key, nonce: &Nonce, associated: &[u8], text: &mut [u8]) -> Tag {
    let cipher = ChaCha20Poly1305::new(key.into());
    let tag = cipher.encrypt_inout_detached(nonce.into(), associated, text.into());
    tag.expect("the message is short").into()
}

/// Each length is tried with every alignment of the input and of the output. The pairs of the two change with it.
fn matches_the_library(name: &str) {
    let rng = &mut Rng::new(8_439);
    let message: [u8; LONGEST] = random(rng);
    for length in 0..=LONGEST {
        let (key, nonce, associated) = (random(rng), random(rng), random::<64>(rng));
        let (plaintext, associated) = (&message[..length], &associated[length % 65..]);
        let mut expected = message;
        let expected = &mut expected[..length];
        let tag = library_seal(&key, &nonce, associated, expected);
        for input in 0..ALIGNMENTS {
            let output = (input + length / ALIGNMENTS) % ALIGNMENTS;
            let [mut from, mut sealed, mut opened] = [const { Buffer::GUARDED }; 3];
            let (inputs, outputs) = (input..input + length, output..output + length);
            from.0[inputs.clone()].copy_from_slice(plaintext);
            let (from, to) = (&from.0[inputs.clone()], &mut sealed.0[outputs.clone()]);
            let mut is_right = seal(&key, &nonce, associated, from, to) == tag;
            is_right &= sealed.holds(output, expected);

            let mut open_with = |tag: &Tag| {
                let (from, to) = (&sealed.0[outputs.clone()], &mut opened.0[inputs.clone()]);
                open(&key, &nonce, associated, from, tag, to)
            };
            if input == 0 {
                let wrong = u128::from_le_bytes(tag) ^ 1 << (length % 128);
                is_right &= open_with(&wrong.to_le_bytes()) == Err(NotAuthentic);
            }
            is_right &= open_with(&tag).is_ok() && opened.holds(input, plaintext);
            if !is_right {
                let place = format_args!("{length} bytes from offset {input} to offset {output}");
                return report::fail(name, place);
            }
        }
    }
}

fn preserves_the_registers(name: &str) {
    let (mut before, mut after) = (FpRegisters::reset(), FpRegisters::reset());
    let rng = &mut Rng::new(1);
    before.q.fill_with(|| u128::from_le_bytes(random(rng)));
    // SAFETY: this program keeps nothing else in these registers.
    unsafe { before.restore() };
    let (mut sealed, mut opened) = ([0; CHUNK], [0; CHUNK]);
    let tag = seal(&[1; _], &[2; _], &[], &[3; CHUNK], &mut sealed);
    let result = open(&[1; _], &[2; _], &[], &sealed, &tag, &mut opened);
    after.save();
    let is_same = (before.q, before.status) == (after.q, after.status);
    report::expect(name, "a register has changed", is_same && result.is_ok());
}

fn count() {
    let tell = |name: &str, work: &mut dyn FnMut()| {
        let start = timer::now();
        (0..ROUNDS).for_each(|_| work());
        let nanoseconds = (timer::now() - start) * 1_000_000_000 / timer::frequency();
        println!("BENCH {name} {}", nanoseconds / ROUNDS);
    };
    let (key, nonce, associated) = black_box(([1; _], [2; _], [3; ASSOCIATED]));
    let (mut plaintext, mut sealed, mut tag) = ([4; CHUNK], [0; CHUNK], [0; _]);
    tell("seal_short", &mut || {
        tag = seal(
            &key,
            &nonce,
            &associated,
            &plaintext[..32],
            &mut sealed[..32],
        );
    });
    tell("seal", &mut || {
        tag = seal(&key, &nonce, &associated, &plaintext, &mut sealed);
    });
    tell("open", &mut || {
        let result = open(&key, &nonce, &associated, &sealed, &tag, &mut plaintext);
        report::expect("cipher", "the tag is refused", result.is_ok());
    });
    tell("x25519", &mut || {
        black_box(black_box(X25519_BASEPOINT).mul_clamped(key));
    });
    tell("library_seal", &mut || {
        black_box(library_seal(&key, &nonce, &associated, &mut plaintext));
    });
}
